package fsm

import (
	"errors"
	"slices"

	"pier/internal/oci"
)

// MayChangeTags reports whether applying an encoded command could change which manifest a tag of a repository names. If
// tag is empty, it reports whether the command could change any of the repository's tags or referrers. A node that
// can't apply its log uses it to find the tags that are still current. When in doubt, the result is true.
func MayChangeTags(data []byte, repo oci.Repo, tag oci.Tag) bool {
	_, wrapped, err := Decode(data)
	if err != nil {
		// Every node refuses a malformed command, but a newer version may know what an unknown one means.
		_, isUnknown := errors.AsType[*UnknownCommandError](err)
		return isUnknown
	}

	return mayChangeTags(Unwrap(wrapped), repo, tag)
}

func mayChangeTags(command Command, repo oci.Repo, tag oci.Tag) bool {
	stores := func(put PutManifest) bool { return put.Repo == repo && (tag == "" || slices.Contains(put.Tags, tag)) }

	switch cmd := command.(type) {
	case LinkBlob, MountBlob, CopyBlob, LinkAttachmentBlob:
		return false
	case PutManifest:
		return stores(cmd)
	case ImportManifest:
		return stores(cmd.Put)
	case CopyManifest:
		return stores(cmd.Put)
	case Attach:
		return stores(cmd.Put)
	case AttachResult:
		return stores(cmd.Attach.Put)
	case DeleteTags:
		isDeleted := func(deleted TagAt) bool { return deleted.Tag == tag }
		return cmd.Repo == repo && (tag == "" || slices.ContainsFunc(cmd.Tags, isDeleted))
	case RestoreManifest:
		return cmd.Repo == repo
	case UndeleteManifest:
		return cmd.Restore.Repo == repo
	case UndeleteTags:
		return cmd.Repo == repo
	case RestoreRepository:
		return cmd.Repo == repo || cmd.As == repo
	case RenameRepository:
		return cmd.Repo == repo || cmd.To == repo
	case tagRemover:
		return cmd.repository() == repo
	default:
		return ownTraits(cmd).Has(AddsContent)
	}
}
