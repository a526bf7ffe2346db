package client

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"pier/internal/units"
)

// Status describes the cluster from the point of view of the node that handled the call.
type Status struct {
	// ClusterID is the cluster's unique ID.
	ClusterID string `json:"cluster_id"`
	// Name is the name of the node that collected this status.
	Name string `json:"name"`
	// Leader is the node ID of the Raft leader. It is empty if no leader is known.
	Leader string `json:"leader"`
	// Term is the current Raft term, which increases with each election.
	Term uint64 `json:"term"`
	// Quorum is true if the node can reach a working majority of the voters.
	Quorum bool `json:"quorum"`
	// Healthy is true if the nodes and their replicas are fully operational. Otherwise, `problems` gives the reasons.
	Healthy bool `json:"healthy"`
	// Outage is true if pushes or pulls fail for any reason, such as an expired certificate. It can be true while
	// `healthy` is, so monitoring should read both fields.
	Outage bool `json:"outage"`
	// TakesPushes is true if the cluster can currently accept pushes.
	TakesPushes bool `json:"takes_pushes"`
	// CanFail is the number of additional nodes that can fail without interrupting pushes.
	CanFail int `json:"can_fail"`
	// RefusesPulls is true if the node refuses pulls, because it can't confirm that its tags and permissions are current.
	RefusesPulls bool `json:"refuses_pulls,omitempty"`
	// LacksLayers is true if some layers may have no replica on any reachable node.
	LacksLayers bool `json:"lacks_layers"`
	// PullsCanFail is the number of additional nodes that can fail without interrupting pulls, which need a quorum and
	// their layers.
	PullsCanFail int `json:"pulls_can_fail"`
	// LayersCanFail is the number of additional nodes that can fail while every layer still has a confirmed replica. After
	// that many failures, `pier cluster serve-stale` can still bring pulls back.
	LayersCanFail int `json:"layers_can_fail"`
	// Replicas is the number of nodes that should currently store each layer.
	Replicas int `json:"replicas"`
	// WriteQuorum is the number of replicas that a push currently waits for.
	WriteQuorum int `json:"write_quorum"`
	// Room is the total size of the new layers that would still fit, in bytes, allowing for all their replicas.
	Room int64 `json:"room"`
	// Problems explains why the cluster isn't healthy. It also names a misplaced virtual IP address, which doesn't
	// affect `healthy`. The wording may change between versions.
	Problems []string `json:"problems,omitempty"`
	// Findings lists further problems, such as an expired certificate, that the checks of `pier doctor` have found within
	// about a minute. They don't affect `healthy`. The list is omitted for callers who may not run those checks.
	Findings []Finding `json:"findings,omitempty"`
	// HasCriticalFinding is true if one of those problems makes pushes or pulls fail, whatever the other fields say.
	HasCriticalFinding bool `json:"has_critical_finding,omitempty"`
	// UnderReplicated is true if some layers have too few replicas on reachable nodes, or have all their replicas in
	// one zone. Layers that were uploaded in the last ten seconds are ignored.
	UnderReplicated bool `json:"under_replicated"`
	// ReplicasUnknown is true if some nodes haven't confirmed their replicas yet. Until they have, the cluster isn't
	// healthy, and `pulls_can_fail` and `layers_can_fail` count only the other nodes.
	ReplicasUnknown bool `json:"replicas_unknown"`
	// Settings holds the cluster's replication settings. It is omitted while each node follows its own flags, as in
	// a cluster that has only just formed.
	Settings *Replication `json:"settings,omitempty"`
	// MissingNodes is the number of storage nodes that must be added to reach the configured number of replicas.
	MissingNodes int `json:"missing_nodes,omitempty"`
	// RefusesPushes is true if the cluster refuses pushes until storage nodes are added.
	RefusesPushes bool `json:"refuses_pushes,omitempty"`
	// Copying shows the progress of replication. It is omitted when there is nothing to replicate.
	Copying *Copying `json:"copying,omitempty"`
	// Migration says why the cluster accepts no changes, while its data waits for a migration. It is omitted otherwise.
	Migration string `json:"migration,omitempty"`
	// Upgrade describes an upgrade that can still be rolled back. It is omitted once the upgrade is finalized.
	Upgrade *PendingUpgrade `json:"upgrade,omitempty"`
	// MisplacedVirtualIPs has the virtual IP addresses that no responding node holds, or that several hold, with the
	// names of their holders.
	MisplacedVirtualIPs map[string][]string `json:"misplaced_virtual_ips,omitempty"`
	// Zones lists the zones that nodes have been assigned to.
	Zones []ZoneStatus `json:"zones,omitempty"`
	// Nodes lists the cluster's members, sorted by zone and name.
	Nodes []NodeStatus `json:"nodes"`
}

// PendingUpgrade describes an upgrade that hasn't been finalized yet.
type PendingUpgrade struct {
	// HasOldNodes is true while some nodes have yet to start with the new version.
	HasOldNodes bool `json:"has_old_nodes"`
	// HoursLeft is the number of hours after which the cluster finalizes the upgrade by itself. They begin to count once
	// all nodes run the new version.
	HoursLeft int `json:"hours_left"`
}

// StricterPolicy describes a policy or an upstream that becomes stricter when the upgrade is finalized.
type StricterPolicy struct {
	// Pattern is the policy's pattern. It is omitted for an upstream.
	Pattern string `json:"pattern,omitempty"`
	// Rules describes the protections that begin to apply. It is omitted for an upstream.
	Rules []string `json:"rules,omitempty"`
	// Upstream is the name of an upstream that will serve only public repositories. It is omitted for a policy.
	Upstream string `json:"upstream,omitempty"`
	// Withheld lists the upstream's cached repositories that aren't known to be public.
	Withheld []string `json:"withheld,omitempty"`
	// Blocked names one image, or the repositories, that clients may no longer be able to pull. It is omitted if there
	// is none. Otherwise the cluster doesn't finalize the upgrade by itself.
	Blocked string `json:"blocked,omitempty"`
}

// NextStep tells an administrator how to finish the upgrade.
func (u PendingUpgrade) NextStep() Text {
	if u.HasOldNodes {
		return Textf("upgrade the remaining nodes, then run `pier cluster finalize`")
	}

	return Textf("run `pier cluster finalize` to enable the new features, or the cluster does so in %d h, "+
		"unless that would block pulls", u.HoursLeft)
}

// Replication holds the cluster-wide settings for replicating layers.
type Replication struct {
	// Replicas is the number of nodes that store each layer. A value of 0 means all nodes except cache nodes.
	Replicas int `json:"replicas"`
	// WriteQuorum is the number of replicas that a push waits for. A value of 0 means a majority of the replicas.
	WriteQuorum int `json:"write_quorum"`
}

// ReplicasText formats Replicas for display. It returns "all nodes" for 0.
func (r Replication) ReplicasText() string { return numberOr(r.Replicas, "all nodes") }

// WriteQuorumText formats WriteQuorum for display. It returns "a majority" for 0.
func (r Replication) WriteQuorumText() string { return numberOr(r.WriteQuorum, "a majority") }

func numberOr(value int, zero string) string {
	if value == 0 {
		return zero
	}

	return strconv.Itoa(value)
}

// Copying describes the replication work that remains after pushes, or after nodes, zones or capacities have changed.
type Copying struct {
	// Missing is the number of replicas that still have to be created.
	Missing int64 `json:"missing"`
	// MissingBytes is the total size of the missing replicas, in bytes.
	MissingBytes int64 `json:"missing_bytes"`
	// Surplus is the number of excess replicas that will be removed once the missing ones exist.
	Surplus int64 `json:"surplus"`
	// Percent is the percentage of bytes that are already in place, from 0 to 100.
	Percent int `json:"percent"`
}

// ZoneStatus describes a zone: a group of nodes that may fail together, such as a rack.
type ZoneStatus struct {
	// Name is the value of the `--zone` setting on the zone's nodes.
	Name string `json:"name"`
	// Nodes is the number of nodes in the zone.
	Nodes int `json:"nodes"`
	// Capacity is the combined capacity of the zone's nodes, in bytes.
	Capacity int64 `json:"capacity"`
	// PushesSurvive is true if pushes would keep working after the whole zone failed.
	PushesSurvive bool `json:"pushes_survive"`
	// PullsSurvive is true if pulls would keep working after the whole zone failed.
	PullsSurvive bool `json:"pulls_survive"`
	// LayersSurvive is true if every layer has a confirmed replica outside the zone.
	LayersSurvive bool `json:"layers_survive"`
	// Limits is true if this zone is so small that the capacity of the other zones can't be fully used.
	Limits bool `json:"limits,omitempty"`
}

// HasOneCopy reports whether a push is acknowledged as soon as one replica exists, even though several nodes store
// layers.
func (s Status) HasOneCopy() bool { return s.WriteQuorum == 1 && s.StoringNodes() > 1 }

// StoringNodes returns the number of members that store replicas, which excludes cache nodes.
func (s Status) StoringNodes() int {
	storing := 0
	for _, n := range s.Nodes {
		if n.Capacity > 0 {
			storing++
		}
	}

	return storing
}

// UsesCapacities reports whether the nodes' capacities are worth displaying. That is the case if the cluster has zones
// or cache nodes, or if each node stores only some of the layers.
func (s Status) UsesCapacities() bool {
	fewerReplicasThanNodes := s.Replicas > 0 && s.Replicas < len(s.Nodes)
	return len(s.Zones) > 0 || s.RefusesPushes || fewerReplicasThanNodes
}

// NodeStatus describes one member of the cluster. If the node didn't respond, `blobs`, `blobs_missing`, `bytes` and
// `disk_free` are -1, and `applied_index` says nothing.
type NodeStatus struct {
	// ID is the node's unique ID.
	ID string `json:"id"`
	// Name is the node's human-readable name.
	Name string `json:"name"`
	// API is the address at which the node serves clients.
	API string `json:"api"`
	// Cluster is the address at which the other nodes reach this node.
	Cluster string `json:"cluster"`
	// Role is the node's role in Raft: `leader`, `voter` or `nonvoter`.
	Role string `json:"role"`
	// State is the node's liveness: `alive`, `suspect`, `dead` or `left`.
	State string `json:"state"`
	// Draining is true if the node has been drained, or is being drained, so that it can be stopped.
	Draining bool `json:"draining,omitempty"`
	// NotVoting explains why a voter currently takes no part in elections. It is normally empty.
	NotVoting string `json:"not_voting,omitempty"`
	// AppliedIndex is the index of the last Raft log entry that the node has applied.
	AppliedIndex uint64 `json:"applied_index"`
	// Blobs is the number of blobs that the node stores.
	Blobs int64 `json:"blobs"`
	// BlobsMissing is the number of blobs that the node should store, but hasn't fetched yet.
	BlobsMissing int64 `json:"blobs_missing"`
	// Bytes is the total size of the blobs that the node stores, in bytes.
	Bytes int64 `json:"bytes"`
	// DiskFree is the free space on the node's disk, in bytes.
	DiskFree int64 `json:"disk_free"`
	// DiskFull is true if the node has too little free space to accept pushes.
	DiskFull bool `json:"disk_full"`
	// DiskFault describes a disk error that keeps the node from accepting pushes even though it has free space.
	DiskFault string `json:"disk_fault,omitempty"`
	// Version is the version of Pier that the node runs. It is empty if the node didn't respond.
	Version string `json:"version"`
	// Started is when the node last started.
	Started time.Time `json:"started"`
	// Zone is the name of the node's zone, if it has been assigned to one.
	Zone string `json:"zone,omitempty"`
	// Capacity is a size in bytes that determines the node's share of the layers. It is a weight rather than a limit,
	// and is 0 for a cache node.
	Capacity int64 `json:"capacity"`
	// NeverVotes is true if the node runs with `--voter=false`.
	NeverVotes bool `json:"never_votes,omitempty"`
	// MissingBytes is the total size of the blobs that the node still has to fetch, in bytes.
	MissingBytes int64 `json:"missing_bytes,omitempty"`
	// Surplus is the number of blobs that the node keeps only until the nodes responsible for them have a replica.
	Surplus int64 `json:"surplus,omitempty"`
	// Displaced is the number of blobs that other nodes store on this node's behalf, because this node is out of space.
	Displaced int64 `json:"displaced,omitempty"`
	// CacheBytes is the total size of the blobs that the node has cached for its clients, in bytes. They don't count as
	// replicas.
	CacheBytes int64 `json:"cache_bytes,omitempty"`
	// StateBytes is the size of the node's state file in bytes, including its free pages.
	StateBytes int64 `json:"state_bytes,omitempty"`
	// Compacting is true while the node compacts its state file.
	Compacting bool `json:"compacting,omitempty"`
	// CompactionFailed is true if the node's last attempt to compact its state file has failed.
	CompactionFailed bool `json:"compaction_failed,omitempty"`
	// StateDamaged is true if the node's state is damaged, or differs from that of a majority, and awaits its repair.
	StateDamaged bool `json:"state_damaged,omitempty"`
	// StateHalted is true if the node applies no more changes, because its state is damaged or a log entry has failed.
	StateHalted bool `json:"state_halted,omitempty"`
	// ServesStale is true if the node answers clients without a quorum, because of its settings or `pier cluster
	// serve-stale`.
	ServesStale bool `json:"serves_stale,omitempty"`
	// StateDisputed is true if the node's state differs from a voter's state, and no majority agrees.
	StateDisputed bool `json:"state_disputed,omitempty"`
	// StateAgreed is when a majority of the voters was last found to have the same state as the node. It is omitted if
	// that hasn't happened since the node started.
	StateAgreed time.Time `json:"state_agreed,omitzero"`
	// WaitingFor explains what is holding up the node while it is being drained, is leaving or is being removed.
	WaitingFor string `json:"waiting_for,omitempty"`
	// Unreachable has the names of the running nodes whose cluster port this node can't reach.
	Unreachable []string `json:"unreachable,omitempty"`
	// DiskSlow is true if one of the node's disks is so slow that the other nodes avoid waiting for it.
	DiskSlow bool `json:"disk_slow,omitempty"`
	// LogStalled is true for a leader that has been unable to commit changes for ten seconds, so that pushes fail.
	LogStalled bool `json:"log_stalled,omitempty"`
}

// InviteRequest describes an invite to create.
type InviteRequest struct {
	// TTL is how long the invite stays valid, such as `30m` or `7d`, or the date or the time of its expiry. The
	// default is one hour, and the maximum is 30 days.
	TTL string `json:"ttl,omitempty" api:"nonempty"`
}

func (r InviteRequest) target() string {
	return summarize("", Setting{Name: "expires", Field: &r.TTL})
}

// Lifetime returns TTL as a duration, or 0 if TTL is empty. It returns an error if TTL is malformed, not positive, or
// longer than 30 days.
func (r InviteRequest) Lifetime() (time.Duration, error) {
	if r.TTL == "" {
		return 0, nil
	}

	const limit = 30 * units.Day

	now := time.Now()
	expires, err := units.ParseShortExpiry(r.TTL, now, limit)
	if err != nil && !errors.Is(err, units.ErrMoment) {
		return 0, fmt.Errorf("ttl %q: %w", r.TTL, err)
	}

	lifetime := expires.Sub(now)
	if err != nil || lifetime <= 0 || lifetime > limit {
		return 0, fmt.Errorf("ttl %q: want a duration such as 30m or 7d, at most 30d", r.TTL)
	}
	return lifetime, nil
}

// Invite allows one node to join the cluster.
type Invite struct {
	// Token is the single-use secret that the joining node presents.
	Token string `json:"token"`
	// Expires is when the token stops working.
	Expires time.Time `json:"expires"`
}

// OpenInvite describes an invite that hasn't been used yet.
type OpenInvite struct {
	// ID identifies the invite when revoking it. The ID can't be used to join the cluster.
	ID string `json:"id"`
	// By is the user or robot that created the invite, or `operator` if it was created through the control socket.
	By string `json:"by"`
	// Created is when the invite was issued.
	Created time.Time `json:"created"`
	// Expires is when the invite stops working.
	Expires time.Time `json:"expires"`
}

// JoinRequest asks the node that receives it to join another cluster.
type JoinRequest struct {
	// Token is an invite token from the cluster to join.
	Token string `json:"token" api:"secret"`
	// Discard allows the node to join even though it will lose its own images.
	Discard bool `json:"discard,omitempty"`
}

// Joined describes a node that has just joined a cluster.
type Joined struct {
	// ID is the node's new ID.
	ID string `json:"id"`
	// ClusterID is the ID of the cluster that the node has joined.
	ClusterID string `json:"cluster_id"`
	// Cluster is the address at which the other nodes reach the node.
	Cluster string `json:"cluster"`
}

// RemoveRequest selects a node to remove from the cluster.
type RemoveRequest struct {
	// Node is the node's name or ID.
	Node string `json:"node"`
	// Force removes the node even if pushes would then fail or blobs would be lost.
	Force bool `json:"force,omitempty"`
}

func (r RemoveRequest) target() string {
	return summarize(r.Node, Setting{Name: "force", Field: &r.Force})
}

// ServeStaleRequest is the request of ServeStale.
type ServeStaleRequest struct {
	// End makes the node refuse clients again while it has no quorum.
	End bool `json:"end,omitempty"`
}

func (r ServeStaleRequest) target() string { return "end=" + strconv.FormatBool(r.End) }

// StaleServing is the result of ServeStale.
type StaleServing struct {
	// ServesStale is true if the node answers clients without a quorum, because of the call or its settings.
	ServesStale bool `json:"serves_stale"`
}

// DrainRequest drains a node so that it can be stopped safely, or returns it to service.
type DrainRequest struct {
	// Node is the node's name or ID.
	Node string `json:"node"`
	// End cancels the drain and returns the node to service.
	End bool `json:"end,omitempty"`
	// Force drains the node even if pushes or pulls would fail without it. It can't be combined with `end`.
	Force bool `json:"force,omitempty"`
}

func (r DrainRequest) target() string {
	if r.End {
		return r.Node + " end"
	}
	return summarize(r.Node, Setting{Name: "force", Field: &r.Force})
}

// LeaveRequest asks the node that receives it to leave its cluster.
type LeaveRequest struct {
	// Force makes the node leave even if pushes would then fail or blobs would be lost.
	Force bool `json:"force,omitempty"`
}

func (r LeaveRequest) target() string {
	return summarize("", Setting{Name: "force", Field: &r.Force})
}

// StopRequest asks whether a set of nodes can be stopped at the same time.
type StopRequest struct {
	// Nodes is a comma-separated list of node names or IDs.
	Nodes string `json:"nodes"`
}

// StopVerdict reports whether a set of nodes can be stopped safely.
type StopVerdict struct {
	// OK is true if pushes and pulls would keep working without the nodes.
	OK bool `json:"ok"`
	// Reasons explains why the nodes can't be stopped. The wording may change between versions.
	Reasons []string `json:"reasons,omitempty"`
}

// ReplicationRequest changes the cluster's replication settings. Omitted settings keep their values.
type ReplicationRequest struct {
	// Replicas is the number of nodes that should store each layer. A value of 0 means all nodes except cache nodes.
	Replicas *int `json:"replicas,omitempty"`
	// WriteQuorum is the number of replicas that a push should wait for. A value of 0 means a majority of the replicas.
	WriteQuorum *int `json:"write_quorum,omitempty"`
	// Force applies the settings even if the cluster has too few nodes for them, or if pushes would then fail.
	Force bool `json:"force,omitempty"`
}

func (r ReplicationRequest) target() string {
	changes := summarize("",
		Setting{Name: "replicas", Field: &r.Replicas},
		Setting{Name: "write-quorum", Field: &r.WriteQuorum},
		Setting{Name: "force", Field: &r.Force},
	)

	// The Activity page shows the changes as one word.
	return strings.ReplaceAll(changes, " ", ",")
}

// TransferRequest selects the next leader.
type TransferRequest struct {
	// Node is the new leader's name or ID. If it is empty, the most up-to-date node is chosen.
	Node string `json:"node,omitempty"`
}

func (r TransferRequest) target() string { return r.Node }

// RenewRequest selects the ACME certificates to renew.
type RenewRequest struct {
	// Names lists the certificates' host names. If it is empty, all certificates of all nodes are renewed.
	Names []string `json:"names,omitempty"`
}

func (r RenewRequest) target() string { return strings.Join(r.Names, " ") }

// Renewed describes the new certificates of the node that handled the call.
type Renewed struct {
	// Ends maps each host name to the expiry time of its new certificate.
	Ends map[string]time.Time `json:"ends"`
}

var (
	// GetStatus returns the health and fault tolerance of the cluster, and the state of each node.
	GetStatus = Call[None, Status]{Path: "/cluster/status", Right: MayReadStatus, Read: true}

	// CreateInvite creates a token that allows one node to join the cluster.
	CreateInvite = Call[InviteRequest, Invite]{
		Path: "/cluster/invite", Target: InviteRequest.target,
	}

	// ListInvites returns the invites that can still be used, oldest first.
	ListInvites = Call[None, []OpenInvite]{Path: "/cluster/invites", Read: true}

	// RevokeInvite revokes an unused invite. Pass the invite's ID as `name`.
	RevokeInvite = Call[NameRequest, None]{Path: "/cluster/invite/revoke", Target: NameRequest.target}

	// JoinCluster makes the node that receives the call a member of another cluster.
	JoinCluster = Call[JoinRequest, Joined]{Path: "/cluster/join", Audit: AuditLocally}

	// LeaveCluster removes the node that receives the call from its cluster. It returns once the node has been removed.
	LeaveCluster = Call[LeaveRequest, None]{
		Path: "/cluster/leave", Audit: AuditAhead, Target: LeaveRequest.target,
	}

	// RemoveNode removes another node from the cluster. It returns once that node answers no more clients.
	RemoveNode = Call[RemoveRequest, None]{Path: "/cluster/remove", Target: RemoveRequest.target, Audit: AuditAhead}

	// ServeStale lets the node that receives the call answer clients until it reaches a quorum again. The call must come
	// through the control socket.
	ServeStale = Call[ServeStaleRequest, StaleServing]{
		Path: "/cluster/serve-stale", Stability: Internal, Audit: AuditLocally, Target: ServeStaleRequest.target,
	}

	// AwaitRevocations returns once all acknowledged changes hold on every node. Its warnings name the exceptions.
	AwaitRevocations = Call[None, None]{
		Path: "/cluster/await-revocations", Stability: Internal, Right: AnyLogin, Read: true, Slow: true,
	}

	// DrainNode drains a node, or cancels a drain. A drain returns once the node can be stopped safely.
	DrainNode = Call[DrainRequest, None]{Path: "/cluster/drain", Target: DrainRequest.target, Audit: AuditAhead}

	// CheckStop reports whether a set of nodes can be stopped safely now. Unlike a drain, the check reserves nothing,
	// so the result can become outdated at any time.
	CheckStop = Call[StopRequest, StopVerdict]{Path: "/cluster/ok-to-stop", Right: MayReadStatus, Read: true, Slow: true}

	// SetReplication changes the number of replicas or the write quorum, and returns both settings. The nodes add or
	// remove replicas in the background, and the cluster status shows their progress.
	SetReplication = Call[ReplicationRequest, Replication]{
		Path: "/cluster/set", Target: ReplicationRequest.target, Audit: AuditAhead,
	}

	// FinalizeUpgrade enables the features of the version that all nodes run. Afterwards, the previous version can no
	// longer open the nodes' data. The call fails with status 503 while a node runs an older version.
	FinalizeUpgrade = Call[None, None]{Path: "/cluster/finalize"}

	// ListStricterPolicies lists the policies and upstreams that finalizing the upgrade makes stricter.
	ListStricterPolicies = Call[None, []StricterPolicy]{Path: "/policies/stricter", Stability: Internal, Read: true}

	// TransferLeadership makes another node the leader.
	TransferLeadership = Call[TransferRequest, None]{
		Path: "/cluster/transfer", Target: TransferRequest.target, Audit: AuditAhead,
	}

	// RenewCertificates renews certificates that an ACME server issued. It returns once the node that receives the call
	// is serving its new certificates.
	RenewCertificates = Call[RenewRequest, Renewed]{
		Path: "/acme/renew", Target: RenewRequest.target, Audit: AuditAhead,
	}
)
