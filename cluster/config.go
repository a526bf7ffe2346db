package cluster

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"path/filepath"
	"time"

	"pier/blobsync/placement"
	"pier/cluster/raftnet"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/disk"
	"pier/internal/model"
)

const (
	// secretGrace is the minimum time that a replaced secret stays valid. Access tokens of the default lifetime
	// expire before it ends. Clients replace older ones when they are refused.
	secretGrace = 6 * time.Minute
	// voterDelay is how long a node must be alive to become a voter. With fewer than three voters, or an even number, a
	// new node needn't wait. A dead voter is replaced after the same time.
	voterDelay = 10 * time.Second
)

// State is what commands are applied to.
type State interface {
	raftnet.State
	// WaitApplied waits until AppliedIndex is at least index.
	WaitApplied(ctx context.Context, index uint64) error
}

// Metadata is what the cluster keeps about itself in the replicated state. Methods with a context propose commands, and
// return model.ErrUnavailable if no leader decides in time. The others read the local state.
type Metadata interface {
	rotation.Store
	// Boot records a start of a node. It returns ErrOutdatedDisk if the state knows a later start, or another start with
	// the same epoch. It returns ErrNewCluster if, after Forget, this node has joined another cluster that lacks its
	// old images or users.
	Boot(ctx context.Context, r model.Node) error
	// Forget removes the record of a node.
	Forget(ctx context.Context, id model.NodeID) error
	// Mark records whether a node is away or draining.
	Mark(ctx context.Context, id model.NodeID, away, draining bool) error
	// CreateInvite stores the hash of an invite's key, and its maker.
	CreateInvite(ctx context.Context, hash []byte, expires time.Time, by model.Inviter) error
	// RedeemInvite uses an invite up. It returns ErrTokenExpired for an expired invite, and ErrTokenUsed for one that
	// is unknown or was used.
	RedeemInvite(ctx context.Context, hash []byte) error
	// Invited reports whether there is an unused invite with this hash. It may have expired.
	Invited(hash []byte) (bool, error)
	// SetClusterID gives the cluster its ID, unless it has one.
	SetClusterID(ctx context.Context, id string) error
	// ClusterID returns the ID of the cluster, or "" if it has none yet.
	ClusterID() (string, error)
	// Nodes lists the nodes that have started in this cluster.
	Nodes() ([]model.Node, error)
	// Replication returns the cluster's replication settings, or false if it has none yet.
	Replication() (model.Replication, bool)
	// SetReplication replaces the cluster's replication settings.
	SetReplication(ctx context.Context, settings model.Replication) error
	// RecordedFlags returns the flags that a node has last recorded, or false if it has recorded none.
	RecordedFlags(id model.NodeID) (model.ReplicationOptions, bool)
	// RecordFlags records a node's flags, which may decide or change the replication settings. upgraded says that the
	// cluster has run version 0.1.0.
	RecordFlags(ctx context.Context, id model.NodeID, flags model.ReplicationOptions, upgraded bool) error
}

// ReplicaChecker finds out which nodes have replicas of the blobs.
type ReplicaChecker interface {
	// Census finds out where the blobs differ from a layout, without visiting all of them. backlogs has an entry for each
	// node that answers.
	Census(ctx context.Context, layout *placement.Layout, backlogs map[model.NodeID]model.Backlog) placement.Census
	// Stranded visits all blobs, and finds those that a departure would leave with too few replicas.
	Stranded(ctx context.Context, departure placement.Departure) (placement.Stranded, error)
	// SetLeaving makes pushes and other nodes ignore this node's copies, or rely on them again.
	SetLeaving(leaving bool)
}

// Figures are statistics of a node's blobs and disk.
type Figures struct {
	Blobs, BlobsMissing, Bytes, DiskFree         int64
	MissingBytes, Surplus, Displaced, CacheBytes int64         // see blobsync.Stats
	Room                                         int64         // free and cached bytes, less the reserve
	MissingFor                                   time.Duration // how long the oldest missing blob has been missing
	Full                                         bool          // the disk has no room for pushes
	DiskFault                                    string        // why the disk takes no pushes although it has room
	// LowOnSpace says that the node leaves new blobs to other nodes, although its disk may take small writes.
	LowOnSpace bool `json:",omitempty"`
	// Fetching says that the node is catching up on blobs, and can expect to get them.
	Fetching bool `json:",omitempty"`
}

// Config says how a node takes part in a cluster. It has a field for each setting. Zero selects the default.
type Config struct {
	DataDir   string
	Name      string
	Listen    string // host:port of the cluster port
	Advertise string // host:port for other nodes; "" is the bound address, with this machine's name for 0.0.0.0
	API       string // host:port that clients use, for status
	// Join are cluster addresses of other nodes, where this one looks for a cluster. A name stands for all its
	// addresses.
	Join []string
	// BootstrapExpect is the number of empty nodes that form a cluster together: all in Join, and this one. With 0 and
	// Join set, this node only joins a cluster that exists.
	BootstrapExpect int
	// Secrets are the cluster's secrets, as SecretFile has them. OnSecrets is called when a rotation has changed them.
	Secrets    transport.Secrets
	SecretFile string // default: cluster.secret in DataDir
	OnSecrets  func(transport.Secrets) error
	Network    transport.Network
	// Resolver finds the addresses of names; default: NewResolver. The Cluster saves and closes it.
	Resolver *transport.Resolver

	// Zone, Capacity and NonVoter go into this node's record, see model.Node. A Capacity of 0 makes a cache.
	Zone     string
	Capacity int64
	NonVoter bool
	// ReplicationFlags are this node's --replicas and --write-quorum. Cluster.Replication returns the values in use.
	ReplicationFlags model.ReplicationOptions

	RaftTimeout time.Duration // for heartbeats and elections; default 1 s
	MaxVoters   int           // default 7
	RepairDelay time.Duration // how long a node must be down before others copy its blobs; default 15 min

	TrailingLogs  uint64 // log entries kept after a snapshot; default 100,000
	TrailingBytes int64  // maximum size of these entries; default 64 MiB

	Version string
	// PeerHandler answers other members' requests, except those below /cluster/.
	PeerHandler http.Handler
	Figures     func() Figures
	// Disk is the disk of DataDir.
	Disk *disk.Disk
	// Fatal is called with an error that must end the process, such as a damaged log.
	Fatal func(error)
	// MakeRoom is called when a write finds the disk full, see raftlog.Config.
	MakeRoom func(wait bool) bool
	Logger   *slog.Logger

	beforeLogWrite func() error // see raftlog.Config.BeforeWrite
}

func (c Config) withDefaults() Config {
	c.Network = cmp.Or(c.Network, transport.System())
	if c.Resolver == nil {
		c.Resolver = NewResolver(c.Network, c.DataDir)
	}
	c.SecretFile = cmp.Or(c.SecretFile, filepath.Join(c.DataDir, secretFile))
	c.Disk = cmp.Or(c.Disk, disk.New(c.DataDir, c.Logger))
	c.RaftTimeout = cmp.Or(c.RaftTimeout, time.Second)
	c.MaxVoters = cmp.Or(c.MaxVoters, 7)
	c.RepairDelay = cmp.Or(c.RepairDelay, 15*time.Minute)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, 100_000)
	c.TrailingBytes = cmp.Or(c.TrailingBytes, 64<<20)
	return c
}
