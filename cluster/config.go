package cluster

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"time"

	"pier/blobsync/placement"
	"pier/cluster/health"
	"pier/cluster/raftnet"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/peerstats"
)

// secretGrace is the minimum time for which the old secret stays valid after a rotation. Access tokens with the
// default lifetime expire sooner than that. A client with a longer-lived token requests a new token when the old
// one is rejected.
const secretGrace = 6 * time.Minute

// State is the replicated state machine to which committed commands are applied.
type State interface {
	raftnet.State

	// WaitApplied blocks until AppliedIndex is at least index. It fails if ctx is canceled first.
	WaitApplied(ctx context.Context, index uint64) error

	// Checked reports whether the state has checked its file since the start, and has found no damage.
	Checked() bool
	// Verify checks the file again, and fails if the state is damaged or disputed.
	Verify(ctx context.Context) error
	// OpenSnapshot returns a copy of the state for another node, and fails if the state is damaged or disputed.
	OpenSnapshot() (io.ReadCloser, error)
	// Checksums returns the checksums of the latest commits from the log index since onwards, oldest first. The list is
	// empty if the state has no checksum, or isn't known to match it.
	Checksums(since uint64) []model.StateChecksum
	// MarkDamaged stops a state that is known to be wrong. Damage returns an error from then on.
	MarkDamaged(reason error)
	Damage() error
	// Halted returns an error once the state applies no more entries, because it is damaged or an entry has failed.
	Halted() error
	// SetDispute records why nobody can tell whether the state is right, or nil. Dispute returns that reason.
	SetDispute(reason error)
	Dispute() error
}

// Metadata gives access to the cluster's own records in the replicated state.
//
// The methods that take a context propose a command, and return model.ErrUnavailable if no leader commits it in time.
// The other methods read the local state, which may be stale.
type Metadata interface {
	rotation.Store

	// Boot records that a node has started. It returns ErrOutdatedDisk if a later start of that node is already
	// recorded, or a different start with the same epoch (sequence number). Boot returns ErrNewCluster if this node was
	// reset and has joined a different cluster, which lacks the images or users that the node had before the reset.
	Boot(ctx context.Context, record model.Node) error

	// Forget deletes the record of a node.
	Forget(ctx context.Context, id model.NodeID) error

	// Mark records whether a node is away (down for longer than Config.RepairDelay), and whether it is drained.
	Mark(ctx context.Context, id model.NodeID, away, draining bool) error

	// CreateInvite stores the hash of an invite's key, along with its expiry time and who created it.
	CreateInvite(ctx context.Context, hash []byte, expires time.Time, by model.Inviter) error

	// RedeemInvite consumes an invite, so that it can't be used again. It returns ErrTokenExpired if the invite has
	// expired, and ErrTokenUsed if it is unknown or has already been used.
	RedeemInvite(ctx context.Context, hash []byte) error

	// InviteExpiry returns the expiry time of the unused invite with this hash, which may be in the past. It returns the
	// zero time if there is no such invite.
	InviteExpiry(hash []byte) (time.Time, error)

	// SetClusterID sets the ID of the cluster. It has no effect if the cluster already has an ID.
	SetClusterID(ctx context.Context, id string) error

	// ClusterID returns the ID of the cluster, or "" if it hasn't been set yet.
	ClusterID() (string, error)

	// Nodes returns the records of the nodes that have started in this cluster.
	Nodes() ([]model.Node, error)

	// Replication returns the cluster's replication settings, or false if they haven't been decided yet.
	Replication() (model.Replication, bool)

	// SetReplication replaces the cluster's replication settings.
	SetReplication(ctx context.Context, settings model.Replication) error

	// RecordedFlags returns the replication flags that a node recorded last, or false if it has never recorded any.
	RecordedFlags(id model.NodeID) (model.ReplicationOptions, bool)

	// RecordFlags records a node's replication flags, which may initialize or change the cluster's replication
	// settings.
	RecordFlags(ctx context.Context, id model.NodeID, flags model.ReplicationOptions) error
}

// ReplicaChecker finds out which nodes have replicas of the blobs.
type ReplicaChecker interface {
	// Census finds the blobs whose replicas aren't where layout places them, without scanning all blobs. backlogs has an
	// entry for each node that is responding.
	Census(ctx context.Context, layout *placement.Layout, backlogs map[model.NodeID]model.Backlog) placement.Census

	// Stranded scans all blobs, and finds those that would have too few replicas without the departing nodes.
	Stranded(ctx context.Context, departure placement.Departure) (placement.Stranded, error)

	// SetLeaving sets whether this node is about to leave. While leaving is true, neither pushes nor other nodes count
	// the replicas on this node.
	SetLeaving(leaving bool)
}

// Config describes how a node takes part in a cluster. Fields left at their zero value use the documented default, if
// there is one.
type Config struct {
	// DataDir is the directory that holds the node's identity and its Raft log.
	DataDir string
	// Name is the node's human-readable name.
	Name string
	// Listen is the host:port address to which the cluster port is bound.
	Listen string
	// Advertise is the host:port address at which other nodes reach the cluster port. It defaults to the bound address,
	// with this machine's host name in place of 0.0.0.0.
	Advertise string
	// API is the host:port address that clients use. It is shown in the status.
	API string

	// Join lists the cluster addresses at which this node looks for other nodes. A host name stands for all its IP
	// addresses.
	Join []string
	// BootstrapExpect is the number of new nodes that form a cluster together: this node and all nodes in Join. If it is
	// 0 and Join is set, this node only joins an existing cluster.
	BootstrapExpect int

	// Secrets are the cluster's secrets, as read from SecretFile.
	Secrets transport.Secrets
	// SecretFile is the file that stores the secrets. It defaults to cluster.secret in DataDir.
	SecretFile string
	// OnSecrets, if set, is called whenever a rotation has changed the secrets.
	OnSecrets func(transport.Secrets) error

	// Network opens connections. It defaults to the machine's real network.
	Network transport.Network
	// Resolver resolves host names, and defaults to the result of NewResolver. The Cluster saves and closes it.
	Resolver *transport.Resolver

	// Zone, Capacity and NonVoter are stored in this node's record; see model.Node. A node with a Capacity of 0 is a cache
	// node, which stores no replicas.
	Zone     string
	Capacity int64
	NonVoter bool
	// ReplicationFlags holds this node's --replicas and --write-quorum flags. The cluster's settings can override them;
	// Cluster.Replication returns the values in effect.
	ReplicationFlags model.ReplicationOptions

	// ServeStale lets this node answer clients without a lease, from a state that may be outdated.
	ServeStale bool

	// RaftTimeout is Raft's heartbeat and election timeout. It defaults to one second.
	RaftTimeout time.Duration
	// MaxVoters limits the number of voters. It defaults to 7.
	MaxVoters int
	// RepairDelay is how long a node must be down before other nodes replace its replicas. It defaults to 15 minutes.
	RepairDelay time.Duration
	// TrailingLogs is the number of log entries that are kept after a snapshot. It defaults to 100,000.
	TrailingLogs uint64
	// TrailingBytes limits the total size of the log entries that are kept after a snapshot. It defaults to 64 MiB.
	TrailingBytes int64

	// InviteSettings, if set, returns the settings that an invited node should copy; see PreviewInvite. withReplication
	// is true while the cluster has no replication settings, so that each node follows its own ReplicationFlags.
	InviteSettings func(withReplication bool) map[string]string

	// StateRepaired is true if the state has been replaced with the result of FetchState since the node last ran.
	StateRepaired bool

	// Version is the version of Pier that this node reports.
	Version string
	// PeerHandler serves requests from other members, except for this package's RPCs under /cluster/.
	PeerHandler http.Handler
	// Stats returns this node's current statistics for the status.
	Stats func() health.Stats
	// Disk is the disk that holds DataDir.
	Disk *disk.Disk
	// BlobDisk is the disk that holds the blobs. It defaults to Disk.
	BlobDisk *disk.Disk
	// PeerStats is the record of how the other nodes perform. The Cluster adds the results of its probes.
	PeerStats *peerstats.Table
	// Fatal is called with an error after which the process must exit, such as a damaged Raft log.
	Fatal func(error)
	// MakeRoom is called to free up space when a write fails on a full disk; see raftlog.Config.
	MakeRoom func(wait bool) bool
	// Outcomes receives the results of the background work. It may be nil.
	Outcomes *outcome.Tracker
	Logger   *slog.Logger

	// beforeLogWrite lets tests simulate a disk that hangs or fails; see raftlog.Config.BeforeWrite.
	beforeLogWrite func() error
}

func (c Config) withDefaults() Config {
	c.Network = cmp.Or(c.Network, transport.System())
	if c.Resolver == nil {
		c.Resolver = NewResolver(c.Network, c.DataDir)
	}

	c.SecretFile = cmp.Or(c.SecretFile, filepath.Join(c.DataDir, secretFile))
	c.Disk = cmp.Or(c.Disk, disk.New(c.DataDir, c.Logger))
	c.BlobDisk = cmp.Or(c.BlobDisk, c.Disk)
	c.PeerStats = cmp.Or(c.PeerStats, new(peerstats.Table))
	c.RaftTimeout = cmp.Or(c.RaftTimeout, time.Second)
	c.MaxVoters = cmp.Or(c.MaxVoters, 7)
	c.RepairDelay = cmp.Or(c.RepairDelay, 15*time.Minute)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, 100_000)
	c.TrailingBytes = cmp.Or(c.TrailingBytes, 64<<20)

	return c
}

func (c Config) traits() health.Traits {
	return health.Traits{Zone: c.Zone, Cache: c.Capacity == 0, NonVoter: c.NonVoter}
}

// portConfig returns the settings of the cluster port for the node with the given ID. admit may be nil.
func (c Config) portConfig(id model.NodeID, admit func(string, model.NodeID) error) transport.Config {
	return transport.Config{
		ID:       id,
		Listen:   c.Listen,
		Secrets:  c.Secrets,
		Network:  c.Network,
		Resolver: c.Resolver,
		Logger:   c.Logger,
		Admit:    admit,
	}
}
