package fsm

import (
	"reflect"

	"pier/internal/model"
)

// CommandID identifies a command, so that it is applied only once even if a retry puts it into the log twice.
type CommandID struct {
	// Node is the node that proposed the command. If Node is empty, the command isn't deduplicated.
	Node model.NodeID
	// Epoch is the node's boot epoch, which increases each time the node starts.
	Epoch uint64
	// Seq numbers the commands that the node has proposed since it started.
	Seq uint64
	// Done tells the state that the node no longer needs the results of its commands with Seq <= Done.
	Done uint64
}

// Command is a change to the replicated state. Each command is one entry in the Raft log.
//
// The comment on each command lists the errors that the state can refuse it with. In addition, a command that would
// store a malformed name is refused with ErrNameInvalid, ErrTagInvalid, ErrDigestInvalid or ErrIDInvalid, and any
// command is refused with ErrStale if the node that proposed it has stopped waiting for the result.
type Command interface {
	// apply validates the command and then changes the state. If it returns an error, it has changed nothing.
	apply(*change) (Result, error)
}

// commandRow says how the code outside a command's apply method treats that command.
type commandRow struct {
	command Command
	// level is the Level that introduced the command. Its fields can require a higher one; see LevelOf.
	level int
	gate  gating
	// traits holds what is true of every such command. A traitsOfFields method can add more; see TraitsOf.
	traits Traits
}

// gating says whether a command must pass images.Gate. Every row has to choose, so the zero value is invalid.
type gating int

const (
	// gated is for a command that makes a blob, a manifest or a tag appear in a repository.
	gated gating = iota + 1
	// ungated is for any other command.
	ungated
)

// commandTable has a row for each command, at the number under which the log stores that command. The number and the
// level of a released command never change.
var commandTable = []commandRow{
	1:   {PutManifest{}, 1, gated, Push},
	2:   {DeleteManifest{}, 1, ungated, removesTags | WaitsForAllNodes},
	3:   {DeleteTags{}, 1, ungated, removesTags | WaitsForAllNodes},
	4:   {RestoreManifest{}, 1, gated, ordinary},
	5:   {DeleteRepository{}, 1, ungated, removesTags | WaitsForAllNodes},
	6:   {RestoreRepository{}, 1, gated, NeedsNoSpace},
	7:   {RenameRepository{}, 1, gated, NeedsNoSpace | removesTags | Revokes},
	8:   {LinkBlob{}, 1, gated, Push | NeedsClusterSpace},
	9:   {MountBlob{}, 1, gated, Push | NeedsClusterSpace},
	10:  {DeleteBlob{}, 1, ungated, Cheap | WaitsForAllNodes},
	11:  {Renew{}, 1, ungated, routine},
	12:  {Sweep{}, 1, ungated, routine},
	13:  {Hold{}, 1, ungated, routine},
	14:  {PutPolicy{}, 1, ungated, ordinary},
	15:  {DeletePolicy{}, 1, ungated, ordinary},
	16:  {BootNode{}, 1, ungated, PartOfBoot | Membership},
	17:  {ForgetNode{}, 1, ungated, Membership},
	18:  {MarkNode{}, 1, ungated, Membership},
	19:  {CreateInvite{}, 1, ungated, Membership},
	20:  {RedeemInvite{}, 1, ungated, Membership},
	21:  {SetSetting{}, 1, ungated, ordinary},
	22:  {PutPrincipal{}, 1, ungated, ordinary},
	23:  {DeletePrincipal{}, 1, ungated, Revokes},
	24:  {PutGrant{}, 1, ungated, ordinary},
	25:  {DeleteGrant{}, 1, ungated, Revokes},
	26:  {PutDocument{}, 1, ungated, ordinary},
	27:  {DeleteDocument{}, 1, ungated, ordinary},
	31:  {PutToken{}, 1, ungated, ordinary},
	32:  {DeleteToken{}, 1, ungated, Revokes},
	40:  {Purge{}, 1, ungated, removesTags | Revokes},
	41:  {CopyManifest{}, 1, gated, Cheap | FromUpstream | NeedsClusterSpace},
	42:  {CopyBlob{}, 1, gated, Cheap | FromUpstream | NeedsClusterSpace},
	43:  {EvictBlobs{}, 1, ungated, ordinary},
	44:  {SeparateMirrorQuotas{}, 2, ungated, PartOfBoot},
	50:  {ImportManifest{}, 2, gated, Push},
	51:  {SweepBatch{}, 2, ungated, routine},
	60:  {RecordFlags{}, 2, ungated, ordinary},
	61:  {SetReplication{}, 2, ungated, ordinary},
	70:  {SetOwnerLimits{}, 2, ungated, Revokes},
	71:  {AddNamespaceRobot{}, 2, ungated, ordinary},
	72:  {PutDelegatedGrant{}, 2, ungated, ordinary},
	75:  {AddDocument{}, 2, ungated, ordinary},
	76:  {PauseWebhook{}, 2, ungated, ordinary},
	80:  {EditPolicy{}, 2, ungated, ordinary},
	81:  {EditPolicies{}, 6, ungated, ordinary},
	91:  {AuditMembers{}, 2, ungated, Membership},
	95:  {UndeleteManifest{}, 2, gated, undeletes},
	96:  {UndeleteTags{}, 2, gated, undeletes},
	97:  {ChangeGroup{}, 2, ungated, ordinary},
	100: {Attach{}, 2, gated, Cheap},
	101: {LinkAttachmentBlob{}, 2, gated, Cheap | NeedsClusterSpace},
	102: {AttachResult{}, 3, gated, Cheap},
	105: {DescribeRepository{}, 2, ungated, ordinary},
	108: {RecordRobotUses{}, 2, ungated, routine},
	110: {Finalize{}, 3, ungated, PartOfBoot},
	112: {PutLargeDocument{}, 3, ungated, ordinary},
	113: {SweepExcept{}, 3, ungated, ordinary},
	120: {RecordLoginGroups{}, 3, ungated, ordinary},
	121: {EditProvider{}, 4, ungated, Revokes},
	122: {LogOutUser{}, 4, ungated, Revokes},
	123: {EndSession{}, 6, ungated, Revokes},
	124: {RecordRenewal{}, 6, ungated, routine},
	125: {EditScanPolicy{}, 3, ungated, ordinary},
	126: {PutAllowlistEntry{}, 3, ungated, ordinary},
	130: {ChangeBucket{}, 3, ungated, WaitsForAllNodes},
	131: {RecordNotices{}, 3, ungated, routine},
	132: {HurryBucket{}, 3, ungated, ordinary},
	133: {RecordSnapshot{}, 3, ungated, routine},
	134: {RecordCleanup{}, 3, ungated, routine},
	135: {StoreObjects{}, 3, ungated, ordinary},
	136: {SuspectObjects{}, 3, ungated, ordinary},
	137: {RetireObjects{}, 3, ungated, ordinary},
	138: {ForgetObjects{}, 3, ungated, routine},
	139: {DropObjects{}, 3, ungated, ordinary},
	160: {ConfirmObject{}, 4, ungated, ordinary},
	170: {WakeUntagged{}, 5, ungated, routine},

	// TraitsOf takes the last two columns from the command inside a wrapper.
	auditedNumber:    {Audited{}, 2, ungated, ordinary},
	restrictedNumber: {Restricted{}, 3, ungated, ordinary},
}

// commandTypes and commandRows index commandTable by number and by type.
var commandTypes, commandRows = indexCommands(commandTable)

func indexCommands(table []commandRow) (numbered, map[reflect.Type]commandRow) {
	types := make(numbered, len(table))
	rows := make(map[reflect.Type]commandRow)

	for number, row := range table {
		if row.command != nil {
			types[number] = row.command
			rows[reflect.TypeOf(row.command)] = row
		}
	}
	return types, rows
}

// rowOf returns the row of a command, without looking inside wrappers. A command that has no row gets a level that no
// cluster has reached, and must pass the Gate, which refuses it.
func rowOf(cmd Command) commandRow {
	if cmd == nil {
		// This is the inside of a bare audit record, which precedes the removal of a member, for example.
		return commandRow{level: levelFirst, gate: ungated, traits: routine | Membership}
	}

	row, isKnown := commandRows[reflect.TypeOf(cmd)]
	if !isKnown {
		return commandRow{level: Level + 1, gate: gated, traits: WaitsForAllNodes}
	}
	return row
}

// These are the numbers of the commands that wrap another command.
const (
	auditedNumber    = 90
	restrictedNumber = 111
)

// Result is what a successful command returns. Its type is Done unless the command's comment names another type.
type Result any

// Done is the result of a successful command that has nothing else to report.
type Done struct{}
