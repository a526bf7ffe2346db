package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/api/access/auth"
	"pier/blobsync"
	"pier/cluster"
	"pier/cluster/raftlog"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/doctor"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/boltfile"
	"pier/internal/disk"
	"pier/internal/limits"
	"pier/internal/outcome"
)

// Options holds the dependencies of a node that don't come from its settings. All fields are optional. The zero value
// uses the machine's network and clock, and discards log messages.
type Options struct {
	// Network replaces the machine's network for all listeners, and for connections to other nodes and to services
	// such as OpenID issuers and S3.
	Network transport.Network
	// Logger receives the node's log messages.
	Logger *slog.Logger
	// LostLogLines returns how many log messages Logger has had to drop.
	LostLogLines func() int64
	// NextConfig loads the settings that the next start would use, for the doctor. By default, they never change.
	NextConfig func() (config.Config, error)
	// Resources says how much memory and how many open files the node may use. The limits for clients are derived from
	// it, and the zero value selects the highest limits.
	Resources limits.Resources
	// Version is the version of Pier that the node reports in its status and metrics.
	Version string
	// Level makes the node record a lower command level than fsm.Level, so that tests can imitate an older version.
	Level int
	// Clock replaces time.Now for logins, tokens and certificates. Tests advance it when they can't use synctest's
	// fake clock, because they need real sockets or because months must pass.
	Clock func() time.Time
	// Hour shortens the cluster hour, in which leases are measured, and the interval of the node's hourly work. Zero
	// selects a real hour.
	Hour time.Duration
	// TrailingLogs is the number of Raft log entries that are kept after a snapshot. Zero selects the default.
	TrailingLogs uint64
	// LargeLayer is the size in bytes from which an upload is replicated while it arrives. Zero selects the default.
	LargeLayer int64
	// DeferCheckSize is the size in bytes from which the state file is checked in the background after a clean stop.
	// Zero selects the default.
	DeferCheckSize int64
	// Hurry is closed to make a stopping node interrupt its transfers, instead of waiting for them.
	Hurry <-chan struct{}
	// OnWait is called, perhaps repeatedly, when a stopping node has to wait for transfers.
	OnWait func()
	// RuntimeDir is a directory in memory, in which a node with a virtual IP address tells keepalived that it is ready.
	RuntimeDir string
	// WithoutChecks turns off the doctor's checks of this node, so that tests can see what its failing work shows.
	WithoutChecks bool
	// Hasher lets tests make passwords cheap to check.
	Hasher auth.Hasher
	// StatDisk replaces disk.Stat, so that tests can simulate small and full disks.
	StatDisk func(dir string) (disk.Stats, error)
	// SpareSize is the size in bytes of the file that reserves space for a full disk. Zero selects the default.
	SpareSize int64
}

// newSpace returns a tracker for the free space on the disk that holds dir.
func (o Options) newSpace(dir string, reserve disk.Reserve) *disk.Space {
	space := disk.NewSpace(dir, reserve, o.Logger)
	space.SpareSize = o.SpareSize
	if o.StatDisk != nil {
		space.Stat = o.StatDisk
	}
	return space
}

// listen opens a listener on o.Network. If o.Network is nil, listen calls the system function, which uses the machine's
// own network.
func (o Options) listen(address string, system func(string) (net.Listener, error)) (net.Listener, error) {
	if o.Network == nil {
		return system(address)
	}
	return o.Network.Listen(address)
}

// dialer returns the DialContext function for the node's HTTP clients. If the node uses the machine's network, the
// result is nil, so the clients use their default dialer.
func (o Options) dialer() func(context.Context, string, string) (net.Conn, error) {
	if o.Network == nil {
		return nil
	}

	return func(ctx context.Context, _, address string) (net.Conn, error) {
		return o.Network.Dial(ctx, address)
	}
}

var (
	// ErrLeft reports that the data directory belongs to a node that left its cluster or was removed.
	ErrLeft = cluster.ErrLeft
	// ErrFoundedAlone reports that the node is configured to join other nodes, but has already formed a
	// single-node cluster whose data it would lose by joining.
	ErrFoundedAlone = cluster.ErrFoundedAlone
	// ErrRestart asks the caller of Run to start the node again with the same settings. This is needed after the node
	// has joined another cluster, after a failed attempt to leave its cluster, when a failed disk works again, and to
	// complete the repair of a damaged state.
	ErrRestart = errors.New("the node must be started again")

	errCrashed = errors.New("the process keeps ending without an orderly stop; " +
		"look for a panic or an error in its log, and for a lack of memory in the kernel's log")

	errKilled = errors.New("the node was killed")
)

// Node is a running Pier server. It owns the data directory, the listeners for clients, and the parts that serve them.
type Node struct {
	cfg      config.Config
	opts     Options
	unlock   func() error
	resolver *transport.Resolver
	parts    *parts

	// knownDamage is the damage to the state that an earlier attempt to open the node has found, or nil.
	knownDamage error

	public   *httpServer   // the server for --listen
	redirect *httpServer   // the server for --http-listen, or nil if that isn't set
	servers  []*httpServer // all HTTP servers, including public and redirect
	// clientServers are those among the servers through which images are pushed and pulled.
	clientServers []*httpServer

	// end makes Run return by canceling ended. The cause is ErrRestart, errKilled, or an error that the node can't
	// recover from.
	end   context.CancelCauseFunc
	ended context.Context

	// abandoned is set after a fatal error. Close then skips the parts, because closing them could block on an
	// unresponsive disk.
	abandoned bool
}

// New locks the data directory, binds the listeners and opens all parts of a node. The caller must then call either Run
// or Close. If the state is damaged, New first tries to download an intact one, until ctx is canceled.
//
// New fails if the settings are invalid, if a port or the data directory is in use, or if the node's files can't be
// read. Callers can test for ErrLeft and ErrFoundedAlone.
func New(ctx context.Context, cfg config.Config, opts Options) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	opts.DeferCheckSize = cmp.Or(opts.DeferCheckSize, boltfile.LargeSize)
	if opts.LostLogLines == nil {
		opts.LostLogLines = func() int64 { return 0 }
	}
	if opts.NextConfig == nil {
		opts.NextConfig = func() (config.Config, error) { return cfg, nil }
	}
	if opts.OnWait == nil {
		opts.OnWait = func() {}
	}
	if opts.Clock == nil {
		opts.Clock = time.Now
	}

	n, err := openNode(ctx, cfg, opts, nil)
	if errors.Is(err, cluster.ErrStateLost) {
		// Only the Raft log reveals this kind of damage, and the log is opened after the state.
		return openNode(ctx, cfg, opts, cluster.ErrStateLost)
	}

	return n, err
}

// openNode makes one attempt to open a node. If knownDamage isn't nil, it repairs the state although the file is valid.
func openNode(ctx context.Context, cfg config.Config, opts Options, knownDamage error) (*Node, error) {
	n := &Node{cfg: cfg, opts: opts, knownDamage: knownDamage}
	n.ended, n.end = context.WithCancelCause(context.Background())
	if err := n.open(ctx); err != nil {
		n.Close()
		return nil, err
	}

	return n, nil
}

// open acquires the node's lock, files and listeners. If open fails, Close releases whatever was acquired so far.
func (n *Node) open(ctx context.Context) error {
	wouldCreateRegistry := len(n.cfg.Join) == 0 && !datadir.HasNode(n.cfg.DataDir)
	if n.cfg.RequireInit && wouldCreateRegistry {
		return fmt.Errorf("%s has no node's data, and require-init is set; %s", n.cfg.DataDir, datadir.LostData)
	}

	unlock, err := datadir.Open(n.cfg.DataDir, n.cfg.BlobDir, n.cfg.FilesInDataDir()...)
	if err != nil {
		return err
	}
	n.unlock = unlock
	n.resolver = cluster.NewResolver(cmp.Or(n.opts.Network, transport.System()), n.cfg.DataDir)

	// Bind the client port first, because the parts need to know its address.
	lis, err := n.listen(n.cfg.Listen)
	if err != nil {
		return fmt.Errorf("listen for clients: %w%s", err, portInUseHint(err, "listen"))
	}
	n.public = &httpServer{lis: lis}
	n.servers = []*httpServer{n.public}
	n.clientServers = []*httpServer{n.public}

	n.parts = &parts{cfg: n.cfg, opts: n.opts}
	if err := n.parts.open(ctx, n); err != nil {
		if n.parts.state != nil {
			err = errors.Join(n.parts.state.Damage(), err) // A damaged state is the likely cause of any other error.
		}
		return withRemedy(err)
	}
	n.public.server, n.public.lis = n.parts.api.Server(lis, n.parts.certs.TLS())

	if err := n.openSocket(); err != nil {
		return err
	}
	if err := n.openHubMirror(); err != nil {
		return err
	}
	if err := n.openMonitor(); err != nil {
		return err
	}

	return n.openRedirect()
}

// listen opens a TCP listener for clients. The resolver remembers host names from earlier starts, so the node can bind
// the address even while DNS is down.
func (n *Node) listen(address string) (net.Listener, error) {
	return n.resolver.Bind(address, func(resolved string) (net.Listener, error) {
		return n.opts.listen(resolved, listenTCP)
	})
}

// Close releases the lock, listeners and files that New opened. Run calls Close before returning, so callers need Close
// only for a node that never runs. It is safe to call Close more than once.
func (n *Node) Close() {
	if n.parts != nil && !n.abandoned {
		n.parts.close()
	}
	n.closeServers()

	if n.unlock == nil {
		return
	}

	n.resolver.Close()
	if err := n.unlock(); err != nil {
		n.opts.Logger.Warn("can't release the data directory", "err", err)
	}
}

// closeServers closes all listeners and client connections at once, without waiting for requests to finish.
func (n *Node) closeServers() {
	for _, s := range n.servers {
		s.close()
	}
}

// Run serves clients until ctx is canceled or the node has to stop, and then closes the node. Call it only once.
//
// When ctx is canceled, Run fails the probes, transfers the leadership, lets running transfers finish, and returns nil.
// It also returns nil after Kill, and after the node has left its cluster. It returns ErrRestart if the caller should
// start the node again, and any other error if a part of the node has failed.
func (n *Node) Run(ctx context.Context) error {
	var servers sync.WaitGroup
	defer servers.Wait()
	defer n.Close()

	record := datadir.BeginRun(n.cfg.DataDir)
	defer record.Close()
	n.parts.outcomes.Recall(outcome.Runs, record.Restarts, errCrashed)

	for _, s := range n.servers {
		servers.Go(func() {
			if err := s.run(); err != nil {
				n.end(err)
			}
		})
	}

	// The parts don't run under ctx, because requests still need them during the grace period.
	runCtx, stop := context.WithCancel(context.Background())
	defer stop()
	group, runCtx := errgroup.WithContext(runCtx)
	group.Go(func() error { return n.parts.run(runCtx) })
	group.Go(func() error { return n.watchReady(runCtx) })
	group.Go(func() error {
		if err := n.parts.repairState(runCtx); runCtx.Err() == nil {
			n.end(err)
		}
		return nil
	})

	tlsCtx, stopTLS := context.WithCancel(runCtx)
	defer stopTLS()
	group.Go(func() error { return n.parts.certs.Run(tlsCtx) })

	select {
	case <-ctx.Done():
	case <-n.ended.Done():
	case <-runCtx.Done():
	}

	// The node may still fail or be killed during the wait, so this comes before the look at the cause.
	isAskedToStop := ctx.Err() != nil && n.ended.Err() == nil
	if isAskedToStop {
		// A supervisor that loses patience kills the node during the wait, which is no crash. The stop must not wait for
		// this write, because the disk may hang.
		go record.MarkOrderly()

		// Stop certificate renewal before the cluster, so that an interrupted ACME order can be recorded in the state.
		stopTLS()
		n.stopServing(runCtx)
	}

	cause := context.Cause(n.ended)
	restarting := errors.Is(cause, ErrRestart)

	switch {
	case errors.Is(cause, errKilled):
		n.disconnect()
		cause = nil

	case cause != nil && !restarting:
		cause = withRemedy(cause)
		n.opts.Logger.Error("the node has to stop", "err", cause, "stack", boltfile.StackOf(cause))

		n.disconnect()
		stop()
		n.abandon(func() {
			_ = group.Wait()
			n.parts.close()
		})
		return cause

	case isAskedToStop:
		record.MarkOrderly()
		n.takeLastSnapshot()
		cause = nil

	case restarting:
		record.MarkOrderly()
		stopTLS()
		n.stopAtOnce()
		n.takeLastSnapshot()

	case errors.Is(context.Cause(runCtx), cluster.ErrLeft):
		n.finishResponses()
	}

	stop()
	return n.exitError(cause, group.Wait())
}

// disconnect abruptly cuts the node off from its clients and its cluster. The clients go first, because without its
// cluster the node would answer them from stale state.
func (n *Node) disconnect() {
	n.closeServers()
	n.parts.cluster.Kill()
}

// exitError decides what Run returns. cause is ErrRestart or nil, and partsErr is the error with which the parts
// stopped. A pending restart takes precedence over a part's failure, which is then only logged.
func (n *Node) exitError(cause, partsErr error) error {
	if errors.Is(partsErr, cluster.ErrLeft) {
		n.opts.Logger.Info("this node has left its cluster")
		return cause
	}

	if partsErr == nil || errors.Is(partsErr, context.Canceled) {
		return cause
	}

	if errors.Is(cause, ErrRestart) {
		n.opts.Logger.Error("a part of the node failed as it stopped", "err", partsErr)
		return cause
	}

	return partsErr
}

// watchReady waits until the node is ready, and then logs its URLs and any security warning.
func (n *Node) watchReady(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-n.parts.cluster.Ready():
	}

	// The first success is remembered. Without it, a node that has had no request yet would refuse its first ones at the
	// end of a rotation, as if it had just joined with an old secret.
	_ = n.parts.checkMember()

	n.opts.Logger.Info("ready", "node", n.ID(), "url", n.URL())

	// This check can't run earlier, because a node that isn't ready may not have received the cluster's users yet.
	if problem, remedy := doctor.Exposure(n.cfg, n.parts.state.State); problem != "" {
		n.opts.Logger.Warn(problem, "remedy", remedy, "listen", n.cfg.Listen)
	}

	if n.cfg.UI {
		n.opts.Logger.Info("open the web UI in a browser", "url", n.uiURL())
	}

	return nil
}

// Kill stops the node without a graceful shutdown, as if its process had been killed. It doesn't wait for Run to
// return.
func (n *Node) Kill() { n.end(errKilled) }

// Ready returns a channel that is closed once this node is a member of its cluster and accepts pushes.
func (n *Node) Ready() <-chan struct{} { return n.parts.cluster.Ready() }

// URL returns the base URL of the client port, such as "http://127.0.0.1:5000".
func (n *Node) URL() string {
	if n.cfg.Access.Secure() {
		return "https://" + n.Address()
	}
	return "http://" + n.Address()
}

// Address returns the HOST:PORT on which the node listens for clients.
func (n *Node) Address() string { return n.public.address() }

// ClusterAddress returns the HOST:PORT on which the node listens for other nodes.
func (n *Node) ClusterAddress() string { return n.parts.cluster.Addr() }

// ID returns the node's Raft ID.
func (n *Node) ID() string { return string(n.parts.cluster.ID()) }

// Name returns the node's name, as set with --name.
func (n *Node) Name() string { return n.cfg.Name }

// Cluster returns the part of the node that handles consensus and membership. It is meant for tests.
func (n *Node) Cluster() *cluster.Cluster { return n.parts.cluster }

// State returns the node's copy of the replicated state. It is meant for tests.
func (n *Node) State() *fsm.Machine { return n.parts.state }

// Log returns the log through which the node proposes commands. It checks no permissions.
func (n *Node) Log() propose.Log { return n.parts.proposer }

// Disk returns the disk that holds the data directory. It is meant for tests.
func (n *Node) Disk() *disk.Disk { return n.parts.disks.data.disk }

// Images returns the part of the node that pushes, pulls and deletes images.
func (n *Node) Images() *images.Images { return n.parts.images }

// Blobs returns the part of the node that stores and replicates blobs.
func (n *Node) Blobs() *blobsync.Sync { return n.parts.blobs }

// Mirror returns the part of the node that caches and syncs images from upstream registries.
func (n *Node) Mirror() *mirror.Mirror { return n.parts.mirror }

// RequiresAuthentication reports whether access control is on. It reports false while the node doesn't know the access
// rules, so use it only for hints, and never to authorize a request.
func (n *Node) RequiresAuthentication() bool {
	rules, err := n.parts.state.Access()
	if err != nil || rules.Mode == "" {
		return false
	}

	return rules.RequiresAuthentication(n.cfg.StartsClosed())
}

// Exposure returns a warning if other machines can access the node in an insecure way, and "" otherwise. See
// doctor.Exposure.
func (n *Node) Exposure() string {
	problem, remedy := doctor.Exposure(n.cfg, n.parts.state.State)
	if problem == "" {
		return ""
	}
	return problem + "; " + remedy
}

// CertificateFault returns the error that keeps the node from using its configured TLS certificate, or nil if there is
// no problem. The method is meant for tests, and must be called only on nodes that serve HTTPS.
func (n *Node) CertificateFault() error { return n.parts.certs.Server.Fault() }

// withRemedy appends repair instructions to the errors that a restart wouldn't fix. It returns other errors unchanged.
func withRemedy(err error) error {
	if _, damaged := errors.AsType[*boltfile.DamagedError](err); damaged {
		return fmt.Errorf("%w; %s", err, datadir.LostState)
	}

	if errors.Is(err, fsm.ErrOverwritten) || errors.Is(err, raftlog.ErrOverwritten) {
		return fmt.Errorf("%w: nodes with lost or restored disks formed a majority, and may lack acknowledged "+
			"changes; keep a copy of this node's data directory, then %s", err, cluster.RejoinAdvice)
	}

	return err
}

// portInUseHint returns advice to append to an "address already in use" error, and "" for any other error. setting
// names the flag that selects the port.
func portInUseHint(err error, setting string) string {
	if errors.Is(err, syscall.EADDRINUSE) {
		return "; stop the program that uses it, or choose another port with --" + setting
	}
	return ""
}
