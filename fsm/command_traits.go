package fsm

import "pier/internal/oci"

// Traits is a set of properties that decide how a command is proposed and committed. commandTable assigns them.
type Traits uint16

// ordinary is the empty set. Such a command takes turns with its client's other costly changes, and its proposer waits
// until its own node has applied it.
const ordinary Traits = 0

const (
	// AddsContent marks the commands that commandTable lists as gated. They can be proposed only through images.Gate.
	AddsContent Traits = 1 << iota

	// Push marks a command that pushes or mounts a layer, or pushes a manifest. It isn't committed to the state file
	// immediately, so call WaitApplied before a query that must see its changes. It must not remove blobs or change
	// permissions, because PendingBlobs relies on that.
	Push

	// Cheap marks a command that is no Push, but likewise touches few records and changes no permissions. Neither kind
	// takes turns with a client's costly changes.
	Cheap

	// WaitsForAllNodes marks a command that can change the result of a read that nodes serve without catching up first.
	// Its proposer waits a limited time until every node has applied it.
	WaitsForAllNodes

	// Revokes marks a command that can take access away, or removes images for good. The request that has proposed it
	// returns only once no node can answer a client without it.
	Revokes

	// PartOfBoot marks a command that a node proposes while it records its start. It must be safe to repeat. It gets no
	// CommandID, because a node with a restored disk would reuse its earlier IDs until its start is recorded.
	PartOfBoot

	// Membership marks a command that starting the nodes or changing the members needs. A state accepts no others until
	// it is migrated, which may first need the removal of a dead member.
	Membership

	// FromUpstream marks a command that stores an upstream's content. No client waits for it, so the Gate checks its
	// rules again if the command is held up.
	FromUpstream

	// NeedsClusterSpace marks content that the Gate accepts while the cluster has free space, even if this node has none.
	// A pushed manifest lacks this trait, because it can be large, and the registry API relays it to a node with space.
	NeedsClusterSpace

	// NeedsNoSpace marks content that the Gate accepts on a full disk, because the command changes only a name.
	NeedsNoSpace

	// The remaining traits affect the replicated state, so they never change for a released command.

	// removesTags marks a command that Restricted can wrap. It must implement tagRemover.
	removesTags

	// undeletes marks a command whose audit record says that it has taken something out of the trash.
	undeletes

	// routine marks work that even an idle registry does, and that therefore makes no snapshot in the bucket due.
	routine
)

// Has reports whether the set contains a trait, or any of several traits.
func (t Traits) Has(trait Traits) bool { return t&trait != 0 }

// TraitsOf returns the traits of a command. A wrapper has those of the command inside it, except that it is never
// PartOfBoot, and that only Guarded can be a Push.
func TraitsOf(cmd Command) Traits {
	switch wrapper := cmd.(type) {
	case Guarded:
		return TraitsOf(wrapper.Command) &^ PartOfBoot
	case Audited:
		return TraitsOf(wrapper.Command) &^ (PartOfBoot | Push)
	case Restricted:
		return ownTraits(wrapper.Command) &^ (PartOfBoot | Push)
	}
	return ownTraits(cmd)
}

// ownTraits is like TraitsOf, but doesn't look inside wrappers.
func ownTraits(cmd Command) Traits {
	row := rowOf(cmd)

	traits := row.traits
	if row.gate != ungated {
		traits |= AddsContent
	}
	if varying, ok := cmd.(interface{ traitsOfFields() Traits }); ok {
		traits |= varying.traitsOfFields()
	}
	return traits
}

func (cmd DeleteTags) traitsOfFields() Traits {
	if len(cmd.Tags) <= 1 {
		return Cheap
	}
	return ordinary
}

func (cmd SetSetting) traitsOfFields() Traits {
	switch cmd.Key {
	case SettingFinalizeHour:
		return PartOfBoot | Membership
	case SettingClusterID:
		return Membership
	case SettingAccess:
		return revokesIf(cmd.Value != AccessOpen)
	}
	return ordinary
}

// A new account has nothing to lose. The first user closes the registry, which its proposer learns from the result.
func (cmd PutPrincipal) traitsOfFields() Traits {
	if isNew := cmd.Expected == 0; isNew {
		return ordinary
	}
	return Revokes
}

func (cmd ChangeGroup) traitsOfFields() Traits {
	if cmd.Remove {
		return Revokes
	}
	return ordinary
}

// A sweep that ends leases early, empties the trash or completes a purge is what a user has asked for.
func (cmd SweepBatch) traitsOfFields() Traits {
	if cmd.Sweep.Before != 0 || cmd.Sweep.Trash || cmd.Sweep.Revoked {
		return Revokes
	}
	return ordinary
}

func (cmd SweepExcept) traitsOfFields() Traits { return cmd.Batch.traitsOfFields() }

// A policy takes access away if it requires signers. Whoever removes signers or changes exceptions has to find out
// whether other signers apply from then on.
func (cmd EditPolicy) traitsOfFields() Traits {
	if len(cmd.Put.Policy.Signers) > 0 {
		return Revokes
	}
	return ordinary
}

func (cmd EditScanPolicy) traitsOfFields() Traits { return cmd.Edit.traitsOfFields() }

func (cmd EditPolicies) traitsOfFields() Traits {
	traits := ordinary
	for _, edit := range cmd.Edits {
		traits |= edit.traitsOfFields()
	}
	return traits
}

func (cmd PutDocument) traitsOfFields() Traits {
	isNew := cmd.Expected == 0 && !cmd.Overwrite
	return traitsOfDocument(cmd.Document.Kind, !isNew)
}

func (cmd DeleteDocument) traitsOfFields() Traits { return traitsOfDocument(cmd.Kind, true) }

// traitsOfDocument returns the traits of a command that changes a document. replaces is false if it only adds one.
func traitsOfDocument(kind string, replaces bool) Traits {
	switch kind {
	case KindUpstream, KindTrust, KindProvider, KindSigner:
		return revokesIf(replaces)
	}
	return ordinary
}

// revokesIf returns the trait of a command that changes who may read, depending on whether anybody can lose by it.
func revokesIf(takesAway bool) Traits {
	if takesAway {
		return Revokes
	}
	return WaitsForAllNodes
}

// tagRemover is a command with the trait removesTags.
type tagRemover interface {
	// repository returns the repository that loses tags.
	repository() oci.Repo
}

func (cmd DeleteTags) repository() oci.Repo       { return cmd.Repo }
func (cmd DeleteManifest) repository() oci.Repo   { return cmd.Repo }
func (cmd Purge) repository() oci.Repo            { return cmd.Repo }
func (cmd DeleteRepository) repository() oci.Repo { return cmd.Repo }
func (cmd RenameRepository) repository() oci.Repo { return cmd.Repo }

// RemovesTagsFrom returns the repository of a command that Restricted can wrap, and "" for any other command.
func RemovesTagsFrom(cmd Command) oci.Repo {
	if !ownTraits(cmd).Has(removesTags) {
		return ""
	}
	return cmd.(tagRemover).repository()
}
