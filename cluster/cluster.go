package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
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

// Cluster is this node's view of the cluster. Most methods come from the embedded types. Safe for concurrent use.
type Cluster struct {
	*node
	*forwarder
	*reader
	*voteKeeper
	*membership

	bootstrap  *bootstrap
	reconciler *reconciler
	watch      *leaderWatch
	disk       *diskWatch
	killed     context.Context // ends with Kill
	kill       context.CancelFunc
}

// New opens the identity, the log and the port, so that Addr is known. It returns ErrLeft if this node has left its
// cluster or was removed, and a *boltfile.DamagedError if the log is damaged.
func New(cfg Config, state State, records Metadata, copies ReplicaChecker) (*Cluster, error) {
	cfg = cfg.withDefaults()
	n := &node{cfg: cfg, state: state, records: records, started: time.Now(), ready: make(chan struct{})}
	n.log.logger = cfg.Logger
	n.upgraded = n.hasLegacyMember()
	c := &Cluster{node: n, forwarder: &forwarder{n}}
	n.rotator = newRotator(c)
	if err := n.open(); err != nil {
		n.Close()
		return nil, err
	}
	c.reader = newReader(n)
	c.voteKeeper = &voteKeeper{node: n, booted: make(chan struct{})}
	c.membership = &membership{
		node: n, reads: c.reader, replicas: copies, left: make(chan struct{}), changeLock: make(chan struct{}, 1),
	}
	c.bootstrap = &bootstrap{node: n, votes: c.voteKeeper, unique: make(chan struct{})}
	if err := c.bootstrap.checkSettings(); err != nil {
		n.Close()
		return nil, err
	}
	c.reconciler = &reconciler{node: n, reads: c.reader, members: c.membership}
	c.watch = &leaderWatch{node: n, failed: make(chan model.NodeID, 1)}
	c.disk = &diskWatch{node: n, members: c.membership}
	n.peers.dialFailed = c.watch.dialFailed
	c.killed, c.kill = context.WithCancel(context.Background())
	return c, nil
}

func (n *node) open() error {
	id, err := loadIdentity(n.cfg.DataDir)
	if err != nil {
		return err
	}
	if id.Phase == phaseLeft {
		return ErrLeft
	}
	logPath := filepath.Join(n.cfg.DataDir, logFile)
	n.raft, err = raftnet.Open(raftnet.Config{
		Log: raftlog.Config{
			Path: logPath, Disk: n.cfg.Disk, Fatal: n.cfg.Fatal, MakeRoom: n.cfg.MakeRoom, BeforeWrite: n.cfg.beforeLogWrite,
		},
		State: n.state, Timeout: n.cfg.RaftTimeout,
		TrailingLogs: n.cfg.TrailingLogs, TrailingBytes: n.cfg.TrailingBytes,
		Address: n.addressOf, Answers: n.answers, Logger: n.cfg.Logger,
	})
	if err != nil {
		return err
	}
	last, err := n.raft.Log.LastIndex()
	if err != nil {
		return fmt.Errorf("read the raft log: %w", err)
	}
	hasEntries := last > 0 || n.state.AppliedIndex() > 0
	if hasEntries && id.File == "" { // with a new ID, it would wait for ever to be a member
		return fmt.Errorf("the node's identity %s is missing: restore it, or, %s", identityFile, Repair)
	}
	id.chooseID(hasEntries)
	id.nextBoot()
	n.id, id.Join = id.ID, n.cfg.Join
	n.port, err = transport.New(transport.Config{
		ID: id.ID, Listen: n.cfg.Listen, Secrets: n.cfg.Secrets,
		Network: n.cfg.Network, Resolver: n.cfg.Resolver, Logger: n.cfg.Logger, Admit: n.admit,
	})
	if err != nil {
		return err
	}
	fault, err := n.checkLog(&id, logPath)
	if err != nil {
		return err
	}
	n.identity = &identityStore{dir: n.cfg.DataDir, makeRoom: n.cfg.MakeRoom, current: id}
	n.advertise = n.cfg.Advertise
	if n.advertise == "" {
		n.advertise = Reachable(n.port.Addr(), "")
	}
	n.peers = &peers{port: n.port, dialTimeout: n.raft.RPCTimeout(), address: n.addressOf, removed: n.setRemoved}
	create := func() *http.Transport { return newHTTPTransport(n.peers.dial) }
	n.peers.bulk, n.peers.control = newRotatingTransport(create), newRotatingTransport(create)
	n.gossip, err = gossip.New(gossip.Config{
		ID: n.id, Meta: gossip.Meta{Name: n.cfg.Name, API: n.cfg.API, Cluster: n.advertise}, Port: n.port,
		Advertise: n.advertise, Keys: n.cfg.Secrets.GossipKeys(), Logger: n.cfg.Logger,
	})
	if err != nil {
		return err
	}
	if err := n.refuseEmptyMember(id); err != nil {
		return err
	}
	if err := n.raft.Start(n.id, n.port); err != nil {
		return err
	}
	if fault != "" && !n.recoveredAlone(id) { // no vote is possible before Run
		n.identity.mu.Lock()
		defer n.identity.mu.Unlock()
		n.identity.current.setOutdated(fault)
	}
	return nil
}

// Reachable replaces an unspecified IP address in bound, such as 0.0.0.0, by the host of other, or by this machine's
// name if other has none.
func Reachable(bound, other string) string {
	host, port, err := net.SplitHostPort(bound)
	if ip := net.ParseIP(host); err != nil || ip == nil || !ip.IsUnspecified() {
		return bound
	}
	if host, _, err = net.SplitHostPort(other); err != nil || host == "" {
		host, err = os.Hostname()
	}
	if err != nil {
		return bound
	}
	return net.JoinHostPort(host, port)
}

// answers reports whether a member answers a status call within a second.
func (n *node) answers(id model.NodeID) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err := n.report(ctx, id)
	return err == nil
}

// Close releases the port and the log. Call it after Run, or instead of it. It may be called more than once.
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

func (c *Cluster) handler() http.Handler {
	mux := http.NewServeMux()
	for _, part := range []interface{ register(*http.ServeMux) }{
		c.node, c.forwarder, c.reader, c.voteKeeper, c.membership, rotationAdapter{c}, c.bootstrap, c.watch, c.disk,
	} {
		part.register(mux)
	}
	mux.Handle("/", c.cfg.PeerHandler)
	return mux
}

// storeBoot stores this boot before the node announces it. New doesn't store it: the disk remembers only maxFormerBoots
// boots, so many failed starts would push out the one that other nodes know. They would then treat the disk as
// outdated.
func (n *node) storeBoot() error {
	err := n.identity.update(func(*identity) {})
	if boltfile.IsFull(err) { // at the next start, other nodes will find this disk outdated
		n.cfg.Logger.Warn("the disk has no room for this node's identity", "err", err)
		return nil
	}
	return err
}

// Run takes part in the cluster until ctx ends. Then it transfers leadership and stops. When it returns, its goroutines
// have ended. Each Run is another boot of the node.
//
// Run returns ErrLeft after Leave. It stops with ErrCopied, ErrOtherCluster, ErrSecretDiffers or ErrNewCluster if this
// node must not take part with its data directory.
func (c *Cluster) Run(ctx context.Context) error {
	if err := c.storeBoot(); err != nil {
		return err
	}
	running, stop := context.WithCancel(c.killed)
	defer stop()
	group, running := errgroup.WithContext(running)
	group.Go(func() error { return c.port.Run(running) })
	group.Go(func() error { return c.raft.Run(running) })
	group.Go(func() error { return c.gossip.Run(running) })
	group.Go(func() error { return c.servePeers(running, c.handler()) })
	group.Go(func() error { return serveInvites(running, c.port.Listener(transport.ProtoJoin), c.redeemInvite) })
	group.Go(func() error { return c.bootstrap.run(running) })
	group.Go(func() error { return c.bootstrap.joinGossip(running) })
	group.Go(func() error { return c.bootstrap.rememberAddresses(running) })
	group.Go(func() error { return c.announce(running) })
	group.Go(func() error { return c.publishFlags(running) })
	group.Go(func() error { return c.reconciler.run(running) })
	group.Go(func() error { return c.watch.run(running) })
	group.Go(func() error { return c.disk.run(running) })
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
	failed := group.Wait()
	if !errors.Is(failed, context.Canceled) && !errors.Is(failed, raft.ErrRaftShutdown) {
		err = errors.Join(err, failed)
	}
	c.raft.Wait()
	if isClosed(c.left) {
		return ErrLeft
	}
	if err != nil {
		return fmt.Errorf("this node no longer takes part in the cluster: %w", err)
	}
	return nil
}

// resign transfers leadership, so that the others needn't wait for an election, and leaves gossip.
func (c *Cluster) resign() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*c.cfg.RaftTimeout)
	defer cancel()
	if err := c.ResignLeadership(ctx); err != nil {
		c.cfg.Logger.Debug("leadership was not transferred; the others will elect a leader", "err", err)
	}
	c.gossip.Leave()
}

// Kill stops everything at once, as a power cut would. Run then returns.
func (c *Cluster) Kill() {
	c.gossip.Kill()
	c.port.Close()
	c.kill()
}

// Transport sends requests to members. The host of a URL is a node's ID.
func (c *Cluster) Transport() http.RoundTripper { return c.peers }
