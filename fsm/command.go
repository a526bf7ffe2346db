package fsm

import "pier/internal/model"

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

// commandTypes assigns each command the number under which the log stores it. A released number never changes.
var commandTypes = numbered{
	1:   PutManifest{},
	2:   DeleteManifest{},
	3:   DeleteTags{},
	4:   RestoreManifest{},
	5:   DeleteRepository{},
	6:   RestoreRepository{},
	7:   RenameRepository{},
	8:   LinkBlob{},
	9:   MountBlob{},
	10:  DeleteBlob{},
	11:  Renew{},
	12:  Sweep{},
	13:  Hold{},
	14:  PutPolicy{},
	15:  DeletePolicy{},
	16:  BootNode{},
	17:  ForgetNode{},
	18:  MarkNode{},
	19:  CreateInvite{},
	20:  RedeemInvite{},
	21:  SetSetting{},
	22:  PutPrincipal{},
	23:  DeletePrincipal{},
	24:  PutGrant{},
	25:  DeleteGrant{},
	26:  PutDocument{},
	27:  DeleteDocument{},
	31:  PutToken{},
	32:  DeleteToken{},
	40:  Purge{},
	41:  CopyManifest{},
	42:  CopyBlob{},
	43:  EvictBlobs{},
	44:  SeparateMirrorQuotas{},
	50:  ImportManifest{},
	51:  SweepBatch{},
	60:  RecordFlags{},
	61:  SetReplication{},
	70:  SetOwnerLimits{},
	71:  AddNamespaceRobot{},
	72:  PutDelegatedGrant{},
	75:  AddDocument{},
	76:  PauseWebhook{},
	80:  EditPolicy{},
	91:  AuditMembers{},
	95:  UndeleteManifest{},
	96:  UndeleteTags{},
	97:  ChangeGroup{},
	100: Attach{},
	101: LinkAttachmentBlob{},
	102: AttachResult{},
	105: DescribeRepository{},
	108: RecordRobotUses{},
	110: Finalize{},
	112: PutLargeDocument{},
	113: SweepExcept{},
	120: RecordLoginGroups{},
	121: EditProvider{},
	122: LogOutUser{},
	125: EditScanPolicy{},
	126: PutAllowlistEntry{},
	130: ChangeBucket{},
	131: RecordNotices{},
	132: HurryBucket{},
	133: RecordSnapshot{},
	134: RecordCleanup{},
	135: StoreObjects{},
	136: SuspectObjects{},
	137: RetireObjects{},
	138: ForgetObjects{},
	139: DropObjects{},
	160: ConfirmObject{},

	auditedNumber:    Audited{},
	restrictedNumber: Restricted{},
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
