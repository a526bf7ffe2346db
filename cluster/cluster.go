package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"pier/cluster/gossip"
	"pier/cluster/raftlog"
	"pier/cluster/raftnet"
	"pier/cluster/transport"
	"pier/internal/boltfile"
	"pier/internal/model"
)

// Cluster is this node's view of the cluster. It has the methods that describe the node, the administrative commands of
// membership, and the proposals of forwarder. It is safe for concurrent use.
type Cluster struct {
	*node
	*membership
	*forwarder

	reader        *reader
	leaseKeeper   *leaseKeeper
	voteKeeper    *voteKeeper
	stateComparer *stateComparer
	bootstrap     *bootstrap
	reconciler    *reconciler
	handover      *handover
	disk          *diskWatch
	killed        context.Context // canceled by Kill
	kill          context.CancelFunc
}

// New loads the node's identity, opens the Raft log and binds the cluster port, so that Addr is known. The node takes
// part in the cluster once Run is called.
//
// New returns ErrLeft if this node has left its cluster or was removed, and ErrStateLost if the state must be repaired
// first. It returns a *boltfile.DamagedError if the log is damaged, and no other voter has its entries.
func New(cfg Config, state State, records Metadata, replicas ReplicaChecker) (*Cluster, error) {
	cfg = cfg.withDefaults()
	n := &node{cfg: cfg, state: state, records: records, started: time.Now(), ready: make(chan struct{})}
	n.prober.node = n
	n.log.logger = cfg.Logger

	c := &Cluster{node: n, forwarder: &forwarder{n}}
	n.rotator = newRotator(c)
	if err := n.open(); err != nil {
		n.Close()
		return nil, err
	}

	c.reader = newReader(n)
	holders := &leaseHolders{node: n, reads: c.reader, known: make(map[model.NodeID]holder)}
	c.leaseKeeper = &leaseKeeper{node: n, reads: c.reader, holders: holders}
	c.voteKeeper = &voteKeeper{node: n, booted: make(chan struct{})}
	c.membership = &membership{
		node:       n,
		reads:      c.reader,
		holders:    holders,
		replicas:   replicas,
		left:       make(chan struct{}),
		changeLock: make(chan struct{}, 1),
	}

	c.bootstrap = &bootstrap{node: n, votes: c.voteKeeper, unique: make(chan struct{})}
	if err := c.bootstrap.checkSettings(); err != nil {
		n.Close()
		return nil, err
	}

	c.stateComparer = &stateComparer{node: n, reads: c.reader, comparing: make(chan struct{}, 1)}
	c.stateComparer.setDispute(n.identity.get().Disputes)

	c.reconciler = &reconciler{node: n, reads: c.reader, members: c.membership}
	c.handover = &handover{node: n, members: c.membership}
	c.disk = &diskWatch{node: n}
	c.killed, c.kill = context.WithCancel(context.Background())

	return c, nil
}

// open opens the node's files and its port, and starts Raft with voting disabled. If it fails, the caller must call
// Close to release what has been opened so far.
func (n *node) open() error {
	id, err := loadIdentity(n.cfg.DataDir)
	if err != nil {
		return err
	}
	if id.Phase == phaseLeft {
		return ErrLeft
	}

	logPath := filepath.Join(n.cfg.DataDir, logFile)
	n.raft, err = n.openRaft(id.ID, logPath)
	if err != nil {
		return err
	}

	if err := n.beginBoot(&id); err != nil {
		return err
	}

	portConfig := n.cfg.portConfig(id.ID, n.admit)
	portConfig.MemberAddress = n.memberAddress

	n.port, err = transport.New(portConfig)
	if err != nil {
		return err
	}

	fault, err := n.checkLog(&id, logPath)
	if err != nil {
		return err
	}
	n.identity = &identityStore{dir: n.cfg.DataDir, makeRoom: n.cfg.MakeRoom, current: id}

	if err := n.setUpPeers(); err != nil {
		return err
	}

	if err := n.raft.Start(n.id, n.port); err != nil {
		return err
	}

	if err := n.checkOnlyVoter(id); err != nil {
		return err
	}

	// It is safe to mark the disk as outdated after Raft has started, because the node can't vote before Run.
	if fault != "" && !n.recoveredAlone(id) {
		n.identity.mu.Lock()
		defer n.identity.mu.Unlock()
		n.identity.current.setOutdated(fault)
	}

	return nil
}

// openRaft opens the Raft log. If other voters exist, it replaces a damaged log with an empty one. checkLog then finds
// the disk outdated, so the node doesn't vote before it is safe.
func (n *node) openRaft(self model.NodeID, logPath string) (*raftnet.Raft, error) {
	opened, err := raftnet.Open(n.raftConfig(logPath))
	if _, damaged := errors.AsType[*boltfile.DamagedError](err); !damaged {
		return opened, err
	}

	// Without an intact state, the log may be all that a recovery has left to work with.
	if n.state.AppliedIndex() == 0 || n.state.Damage() != nil {
		return nil, errors.Join(ErrStateLost, err)
	}

	// The only voter commits entries that no other node has, so only the operator may give them up.
	servers, _ := raftnet.CommittedIn(n.state)
	if !slices.ContainsFunc(votersOf(servers), func(id model.NodeID) bool { return id != self }) {
		return nil, err
	}

	n.cfg.Logger.Error("this node's raft log is damaged; getting the entries from the other nodes", "err", err)
	if err := raftlog.SetAside(logPath); err != nil {
		return nil, err
	}

	return raftnet.Open(n.raftConfig(logPath))
}

func (n *node) raftConfig(logPath string) raftnet.Config {
	return raftnet.Config{
		Log: raftlog.Config{
			Path:        logPath,
			Disk:        n.cfg.Disk,
			Fatal:       n.cfg.Fatal,
			StateHalted: n.state.Halted,
			MakeRoom:    n.cfg.MakeRoom,
			BeforeWrite: n.cfg.beforeLogWrite,
		},
		State:         n.state,
		Timeout:       n.cfg.RaftTimeout,
		TrailingLogs:  n.cfg.TrailingLogs,
		TrailingBytes: n.cfg.TrailingBytes,
		Address:       n.addressOf,
		Answers:       n.answers,
		Logger:        n.cfg.Logger,
	}
}

// beginBoot chooses the node's ID and adds this start to its identity. It changes the identity only in memory;
// storeBoot writes it to disk.
func (n *node) beginBoot(id *identity) error {
	lastIndex, err := n.raft.Log.LastIndex()
	if err != nil {
		return fmt.Errorf("read the raft log: %w", err)
	}

	// A node that has entries but has lost its identity would get a new ID, and then wait forever to become a member.
	hasEntries := lastIndex > 0 || n.state.AppliedIndex() > 0
	if hasEntries && id.File == "" {
		return fmt.Errorf("the node's identity file %s is missing: restore it; otherwise, %s", identityFile, RepairAdvice)
	}

	id.chooseID(hasEntries)
	id.nextBoot()
	n.detectRewoundState(id, lastIndex)
	id.Join = n.cfg.Join
	n.id = id.ID

	return nil
}

// setUpPeers determines the address that this node advertises, and sets up RPCs and gossip on the open cluster port.
func (n *node) setUpPeers() error {
	n.advertise = n.cfg.Advertise
	if n.advertise == "" {
		n.advertise = Reachable(n.port.Addr(), "")
	}

	n.peers = &peers{
		port:        n.port,
		dialTimeout: n.raft.RPCTimeout(),
		address:     n.addressOf,
		removed:     n.setRemoved,
		busy:        n.prober.noteBusy,
	}

	newTransport := func() *http.Transport { return newHTTPTransport(n.peers.dial) }
	n.peers.bulk = newRotatingTransport(newTransport, &n.peers.tickets)
	n.peers.control = newRotatingTransport(newTransport, &n.peers.tickets)
	n.peers.dedicated = newRotatingTransport(n.peers.newDedicatedTransport, &n.peers.tickets)

	meta := gossip.Meta{Name: n.cfg.Name, API: n.cfg.API, Cluster: n.advertise, ServesStale: n.cfg.ServeStale}

	var err error
	n.gossip, err = gossip.New(gossip.Config{
		ID:        n.id,
		Meta:      meta,
		Port:      n.port,
		Advertise: n.advertise,
		Keys:      n.cfg.Secrets.GossipKeys(),
		Logger:    n.cfg.Logger,
	})
	return err
}

// Reachable turns the host:port address of a listener into one that other machines can dial. If bound has a wildcard IP
// address such as 0.0.0.0, Reachable replaces the wildcard with the host part of other, or with this machine's host
// name if other has no host. Any other address is returned unchanged.
func Reachable(bound, other string) string {
	host, port, err := net.SplitHostPort(bound)
	if err != nil || !net.ParseIP(host).IsUnspecified() {
		return bound
	}

	otherHost, _, err := net.SplitHostPort(other)
	if err == nil && otherHost != "" {
		return net.JoinHostPort(otherHost, port)
	}

	hostname, err := os.Hostname()
	if err != nil {
		return bound
	}

	return net.JoinHostPort(hostname, port)
}

// answers reports whether a member responds to a status request within a second.
func (n *node) answers(id model.NodeID) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()

	_, err := n.report(ctx, id)
	return err == nil
}

// Close releases the cluster port and the Raft log. Call it after Run has returned, or if Run is never called. It is
// safe to call Close more than once.
func (n *node) Close() {
	if n.gossip != nil {
		n.gossip.Kill()
	}
	if n.raft != nil {
		n.raft.Close()
	}
	if n.port != nil {
		n.port.Close()
	}

	n.cfg.Resolver.Close()
}

// handler routes requests from other nodes to the RPCs of this package, or else to Config.PeerHandler.
func (c *Cluster) handler() http.Handler {
	parts := []interface{ register(*http.ServeMux) }{
		c.node, c.forwarder, c.reader, c.voteKeeper, c.membership, rotationAdapter{c}, c.bootstrap, c.handover,
		c.stateComparer,
	}

	mux := http.NewServeMux()
	for _, part := range parts {
		part.register(mux)
	}
	mux.Handle("/", c.cfg.PeerHandler)

	return c.acceptTickets(mux)
}

// storeBoot records this start (the current boot) in the identity file, before the node announces it to its peers.
//
// storeBoot is called by Run rather than by New, because the file remembers only maxFormerBoots boots. A long series of
// failed starts would push out the boot that the other nodes know, and they would then treat this disk as outdated.
func (n *node) storeBoot() error {
	err := n.identity.save()
	if boltfile.IsFull(err) {
		// A node must be able to start on a full disk. At its next start, the others will find its disk outdated.
		n.cfg.Logger.Warn("can't save this node's identity file because the disk is full", "err", err)
		return nil
	}

	return err
}

// Run takes part in the cluster until ctx is canceled. It then hands over leadership, shuts down, and returns once all
// its goroutines have exited. Each call is recorded as one start of the node.
//
// Run returns ErrLeft after a successful Leave. It stops with ErrCopied, ErrOtherCluster, ErrSecretDiffers or
// ErrNewCluster if it finds that running with this data directory would be unsafe.
func (c *Cluster) Run(ctx context.Context) error {
	if err := c.storeBoot(); err != nil {
		return err
	}

	// The goroutines don't run under ctx, because they are still needed to hand over leadership after ctx is canceled.
	running, stop := context.WithCancel(c.killed)
	defer stop()

	group, running := errgroup.WithContext(running)
	group.Go(func() error { return c.port.Run(running) })
	group.Go(func() error { return c.raft.Run(running) })
	group.Go(func() error { return c.gossip.Run(running) })
	group.Go(func() error { return c.servePeers(running, c.handler()) })
	group.Go(func() error { return serveInvites(running, c.port.Listener(transport.ProtoJoin), c.serveInvite) })
	group.Go(func() error { return c.bootstrap.run(running) })
	group.Go(func() error { return c.bootstrap.joinGossip(running) })
	group.Go(func() error { return c.bootstrap.rememberAddresses(running) })
	group.Go(func() error { return c.voteKeeper.announce(running) })
	group.Go(func() error { return c.leaseKeeper.run(running) })
	group.Go(func() error { return c.publishFlags(running) })
	group.Go(func() error { return c.reconciler.run(running) })
	group.Go(func() error { return c.prober.run(running) })
	group.Go(func() error { return c.handover.run(running) })
	group.Go(func() error { return c.disk.run(running) })
	group.Go(func() error { return c.stateComparer.run(running) })
	group.Go(func() error { return c.rotator.Run(running) })

	select {
	case <-ctx.Done():
		if c.killed.Err() == nil {
			c.resign()
		}
	case <-c.left:
		c.gossip.Leave()
	case <-running.Done():
	}

	err := c.raft.Shutdown()
	stop()

	groupErr := group.Wait()
	causedByShutdown := errors.Is(groupErr, context.Canceled) || errors.Is(groupErr, raft.ErrRaftShutdown)
	if !causedByShutdown {
		err = errors.Join(err, groupErr)
	}
	c.raft.Wait()

	if isClosed(c.left) {
		return ErrLeft
	}
	if err != nil {
		return fmt.Errorf("this node no longer takes part in the cluster: %w", err)
	}

	if c.killed.Err() == nil {
		c.recordProgress()
	}

	return nil
}

// resign prepares a graceful shutdown. It transfers leadership, so that the other nodes don't have to wait for an
// election timeout, and tells them through gossip that this node is leaving.
func (c *Cluster) resign() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*c.cfg.RaftTimeout)
	defer cancel()

	if err := c.ResignLeadership(ctx); err != nil {
		c.cfg.Logger.Debug("leadership was not transferred; the others will elect a leader", "err", err)
	}

	c.gossip.Leave()
}

// Kill stops the node immediately and without notifying the other nodes, as a power failure would. Run then returns.
func (c *Cluster) Kill() {
	c.gossip.Kill()
	c.port.Close()
	c.kill()
}

// Transport returns an HTTP transport that sends requests to other members over the cluster port. The host in a
// request's URL must be the ID of the target node.
func (c *Cluster) Transport() http.RoundTripper { return c.peers }
