package client

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"pier/internal/units"
)

// Status is the cluster as one node sees it.
type Status struct {
	ClusterID    string `json:"cluster_id"`
	Name         string `json:"name"`
	Leader       string `json:"leader"`
	Term         uint64 `json:"term"`
	Quorum       bool   `json:"quorum"`
	Healthy      bool   `json:"healthy"`
	TakesPushes  bool   `json:"takes_pushes"`
	CanFail      int    `json:"can_fail"`       // nodes that can fail before pushes stop
	LacksLayers  bool   `json:"lacks_layers"`   // some layers may have no replica on a node that answers
	PullsCanFail int    `json:"pulls_can_fail"` // nodes that can fail before pulls stop, by the confirmed replicas
	Replicas     int    `json:"replicas"`       // nodes that should hold each layer now
	WriteQuorum  int    `json:"write_quorum"`   // copies that a push waits for
	Room         int64  `json:"room"`           // bytes of layers that still fit, with all their copies
	// Problems says why the cluster isn't healthy. The wording may change between versions.
	Problems []string `json:"problems,omitempty"`
	// UnderReplicated says that some layers have too few replicas on the nodes that answer, or have all of them in one
	// zone. Layers that were uploaded in the last ten seconds don't count.
	UnderReplicated bool `json:"under_replicated"`
	// ReplicasUnknown says that some nodes haven't confirmed their replicas yet. Until they have, the cluster isn't
	// healthy, and the fault tolerance of pulls counts only the other nodes.
	ReplicasUnknown bool `json:"replicas_unknown"`
	// Settings are the cluster's replication settings. They are absent while each node follows its own flags, as during
	// an upgrade from version 0.1.0.
	Settings *Replication `json:"settings,omitempty"`
	// MissingNodes is how many more nodes with a capacity the setting replicas needs. RefusesPushes says that the cluster
	// takes no pushes until it has them.
	MissingNodes  int          `json:"missing_nodes,omitempty"`
	RefusesPushes bool         `json:"refuses_pushes,omitempty"`
	Copying       *Copying     `json:"copying,omitempty"`
	Zones         []ZoneStatus `json:"zones,omitempty"`
	Nodes         []NodeStatus `json:"nodes"` // sorted by zone and name
}

// Replication holds the cluster-wide settings for layers.
type Replication struct {
	Replicas    int `json:"replicas"`     // nodes that store each layer; 0 means all nodes with a capacity
	WriteQuorum int `json:"write_quorum"` // replicas that a push waits for; 0 means a majority of them
}

// ReplicasText returns Replicas for people, with the meaning of 0 spelled out.
func (r Replication) ReplicasText() string { return numberOr(r.Replicas, "all nodes") }

// WriteQuorumText returns WriteQuorum for people, with the meaning of 0 spelled out.
func (r Replication) WriteQuorumText() string { return numberOr(r.WriteQuorum, "a majority") }

func numberOr(value int, zero string) string {
	if value == 0 {
		return zero
	}

	return strconv.Itoa(value)
}

// Copying is the work that is left after pushes, or after a change of nodes, zones or capacities.
type Copying struct {
	Missing      int64 `json:"missing"` // copies to make
	MissingBytes int64 `json:"missing_bytes"`
	Surplus      int64 `json:"surplus"` // copies to remove afterwards
	Percent      int   `json:"percent"` // the share of the bytes that are in place
}

// ZoneStatus is a named zone. PushesSurvive and PullsSurvive say what goes on working if all its nodes fail. Limits
// says that its capacity keeps the other zones from being filled.
type ZoneStatus struct {
	Name          string `json:"name"`
	Nodes         int    `json:"nodes"`
	Capacity      int64  `json:"capacity"`
	PushesSurvive bool   `json:"pushes_survive"`
	PullsSurvive  bool   `json:"pulls_survive"`
	Limits        bool   `json:"limits,omitempty"`
}

// HasOneCopy reports whether a push is acknowledged with one copy, although several nodes could store it.
func (s Status) HasOneCopy() bool { return s.WriteQuorum == 1 && s.StoringNodes() > 1 }

// StoringNodes counts the members that aren't cache nodes.
func (s Status) StoringNodes() int {
	storing := 0
	for _, n := range s.Nodes {
		if n.Capacity > 0 {
			storing++
		}
	}

	return storing
}

// UsesCapacities reports whether the nodes' capacities are worth showing: there are zones or caches, or nodes hold only
// a share of the layers.
func (s Status) UsesCapacities() bool {
	return len(s.Zones) > 0 || s.RefusesPushes || s.Replicas > 0 && s.Replicas < len(s.Nodes)
}

// NodeStatus is one member. Role is leader, voter or nonvoter; State is alive, suspect, dead or left. Bytes is the size
// of all its blobs. DiskFree is in bytes; DiskFull says that the disk has no space for pushes. DiskFault says
// why it takes no pushes although it has space.
type NodeStatus struct {
	ID           string    `json:"id"`
	Name         string    `json:"name"`
	API          string    `json:"api"`
	Cluster      string    `json:"cluster"`
	Role         string    `json:"role"`
	State        string    `json:"state"`
	Draining     bool      `json:"draining,omitempty"`
	NotVoting    string    `json:"not_voting,omitempty"` // why a voter takes no part in elections
	AppliedIndex uint64    `json:"applied_index"`
	Blobs        int64     `json:"blobs"`
	BlobsMissing int64     `json:"blobs_missing"`
	Bytes        int64     `json:"bytes"`
	DiskFree     int64     `json:"disk_free"`
	DiskFull     bool      `json:"disk_full"`
	DiskFault    string    `json:"disk_fault,omitempty"`
	Version      string    `json:"version"`
	Started      time.Time `json:"started"`
	Zone         string    `json:"zone,omitempty"`
	Capacity     int64     `json:"capacity"`              // its weight in placement, in bytes; 0 for a cache
	NeverVotes   bool      `json:"never_votes,omitempty"` // it runs with --voter=false
	MissingBytes int64     `json:"missing_bytes,omitempty"`
	Surplus      int64     `json:"surplus,omitempty"`     // blobs that wait here until their holders have them
	Displaced    int64     `json:"displaced,omitempty"`   // blobs that other nodes keep because this one has no room
	CacheBytes   int64     `json:"cache_bytes,omitempty"` // of blobs that it keeps only for its clients
	// WaitingFor says what a running drain, leave or removal of the node is waiting for.
	WaitingFor string `json:"waiting_for,omitempty"`
}

// InviteRequest asks for an invite that is valid for TTL, such as 30m or 7d; an hour if empty.
type InviteRequest struct {
	TTL string `json:"ttl,omitempty"`
}

// Lifetime parses TTL: at most 30 days, and 0 if empty.
func (r InviteRequest) Lifetime() (time.Duration, error) {
	if r.TTL == "" {
		return 0, nil
	}
	d, err := units.ParsePositiveDuration(r.TTL)
	if err != nil || d > 30*24*time.Hour {
		return 0, fmt.Errorf("ttl %q: want a time such as 30m or 7d, at most 30d", r.TTL)
	}
	return d, nil
}

// Invite is a token with which one node can join.
type Invite struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
}

// OpenInvite is an invite that wasn't used yet. By is the user or robot that made it, or operator.
type OpenInvite struct {
	ID      string    `json:"id"`
	By      string    `json:"by"`
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
}

// JoinRequest has the invite token of the cluster to join. Discard allows the loss of the node's images.
type JoinRequest struct {
	Token   string `json:"token"`
	Discard bool   `json:"discard,omitempty"`
}

// Joined has the node's new ID, the ID of its new cluster, and the address at which the other nodes reach the node.
type Joined struct {
	ID        string `json:"id"`
	ClusterID string `json:"cluster_id"`
	Cluster   string `json:"cluster"`
}

// RemoveRequest removes a node by its name or ID. Force removes it even if pushes then fail or blobs are lost.
type RemoveRequest struct {
	Node  string `json:"node"`
	Force bool   `json:"force,omitempty"`
}

func (r RemoveRequest) target() string { return r.Node }

// DrainRequest prepares a node for a stop. If End is set, it cancels that.
type DrainRequest struct {
	Node string `json:"node"`
	End  bool   `json:"end,omitempty"`
	// Force drains the node even if pushes or pulls would fail without it.
	Force bool `json:"force,omitempty"`
}

func (r DrainRequest) target() string {
	if r.End {
		return r.Node + " end"
	}
	return r.Node
}

// LeaveRequest asks the called node to leave. With Force, it leaves even if pushes then fail or blobs are lost.
type LeaveRequest struct {
	Force bool `json:"force,omitempty"`
}

// StopRequest asks whether some nodes can be stopped together.
type StopRequest struct {
	Nodes string `json:"nodes"` // names or IDs, separated by commas
}

// StopVerdict says whether pushes and pulls would go on without some nodes.
type StopVerdict struct {
	OK      bool     `json:"ok"`
	Reasons []string `json:"reasons,omitempty"` // why not; the wording may change between versions
}

// ReplicationRequest changes the cluster's Replication. A value that is left out stays as it is.
type ReplicationRequest struct {
	Replicas    *int `json:"replicas,omitempty"`
	WriteQuorum *int `json:"write_quorum,omitempty"`
	// Force stores the values even if the cluster has too few nodes for them, or if pushes then fail.
	Force bool `json:"force,omitempty"`
}

func (r ReplicationRequest) target() string {
	var changes []string
	if r.Replicas != nil {
		changes = append(changes, fmt.Sprint("replicas=", *r.Replicas))
	}
	if r.WriteQuorum != nil {
		changes = append(changes, fmt.Sprint("write-quorum=", *r.WriteQuorum))
	}

	return strings.Join(changes, ",")
}

// TransferRequest names the new leader by its name or ID. If it is empty, the most up-to-date node becomes leader.
type TransferRequest struct {
	Node string `json:"node,omitempty"`
}

func (r TransferRequest) target() string { return r.Node }

// RenewRequest lists the host names to renew certificates for. Empty means all names of all nodes.
type RenewRequest struct {
	Names []string `json:"names,omitempty"`
}

func (r RenewRequest) target() string { return strings.Join(r.Names, " ") }

// Renewed has the time at which each new certificate of the called node expires, by name.
type Renewed struct {
	Ends map[string]time.Time `json:"ends"`
}

var (
	// GetStatus returns the state of the cluster and its nodes.
	GetStatus = Call[None, Status]{Path: "/cluster/status", Right: MayReadStatus, Read: true}
	// CreateInvite returns a token with which one node can join.
	CreateInvite = Call[InviteRequest, Invite]{Path: "/cluster/invite"}
	// ListInvites returns the invites that can still be used, the oldest first.
	ListInvites = Call[None, []OpenInvite]{Path: "/cluster/invites", Read: true}
	// RevokeInvite ends the invite with an ID.
	RevokeInvite = Call[NameRequest, None]{Path: "/cluster/invite/revoke", Target: NameRequest.target}
	// JoinCluster makes the called node a member of another cluster.
	JoinCluster = Call[JoinRequest, Joined]{Path: "/cluster/join"}
	// LeaveCluster removes the called node from its cluster. It returns after the removal.
	LeaveCluster = Call[LeaveRequest, None]{Path: "/cluster/leave"}
	// RemoveNode removes another node.
	RemoveNode = Call[RemoveRequest, None]{Path: "/cluster/remove", Target: RemoveRequest.target}
	// DrainNode prepares a node for a stop. It returns once the node can be stopped.
	DrainNode = Call[DrainRequest, None]{Path: "/cluster/drain", Target: DrainRequest.target}
	// CheckStop says whether nodes can be stopped now. It reserves nothing, so the answer may change at once.
	CheckStop = Call[StopRequest, StopVerdict]{Path: "/cluster/ok-to-stop", Right: MayReadStatus, Read: true}
	// SetReplication changes the number of replicas or the write quorum, and returns both. The nodes copy or release
	// layers after the call, and the status shows the progress.
	SetReplication = Call[ReplicationRequest, Replication]{Path: "/cluster/set", Target: ReplicationRequest.target}
	// TransferLeadership makes another node the leader.
	TransferLeadership = Call[TransferRequest, None]{Path: "/cluster/transfer", Target: TransferRequest.target}
	// RenewCertificates replaces certificates that an ACME server issued. It returns once the called node uses the new
	// ones.
	RenewCertificates = Call[RenewRequest, Renewed]{Path: "/acme/renew", Target: RenewRequest.target}
)
