package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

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
	"pier/internal/boltfile"
	"pier/internal/disk"
	"pier/internal/limits"
)

// Options has what a node needs besides its settings. The zero value uses the machine's network and writes no log
// messages.
type Options struct {
	// Network replaces the machine's network for all listeners, other nodes, OpenID issuers and S3. It may be nil.
	Network transport.Network
	// Logger receives the node's log; nil discards it.
	Logger *slog.Logger
	// LostLogLines returns how many lines of the log were lost. It may be nil.
	LostLogLines func() int64
	// Resources is what the node may use. The zero value selects the largest limits for clients.
	Resources limits.Resources
	// Version is what status and metrics show.
	Version string
	// Clock is the time for logins, tokens and certificates; nil is the machine's clock. Tests advance it if they need
	// real sockets, or if months must pass.
	Clock func() time.Time
	// TrailingLogs is the number of log entries that are kept after a snapshot; 0 selects the default.
	TrailingLogs uint64
	// StatDisk replaces disk.Stat, so that tests can simulate small and full disks. It may be nil.
	StatDisk func(dir string) (disk.Stats, error)
}

// newSpace returns the Space of the disk that dir is on.
func (o Options) newSpace(dir string, reserve disk.Reserve) *disk.Space {
	space := disk.NewSpace(dir, reserve, o.Logger)
	if o.StatDisk != nil {
		space.Stat = o.StatDisk
	}
	return space
}

// listen listens on Network, or with system if there is none.
func (o Options) listen(address string, system func(string) (net.Listener, error)) (net.Listener, error) {
	if o.Network == nil {
		return system(address)
	}
	return o.Network.Listen(address)
}

// dialer returns the function that HTTP clients dial with, or nil for the machine's network.
func (o Options) dialer() func(context.Context, string, string) (net.Conn, error) {
	if o.Network == nil {
		return nil
	}
	return func(ctx context.Context, _, address string) (net.Conn, error) { return o.Network.Dial(ctx, address) }
}

var (
	// ErrLeft reports that the data directory belongs to a node that left its cluster or was removed.
	ErrLeft = cluster.ErrLeft
	// ErrFoundedAlone reports that the settings name other nodes, but the node has data in a cluster of its own.
	ErrFoundedAlone = cluster.ErrFoundedAlone
	// ErrRestart reports that the node has joined another cluster, began to leave its cluster and failed, or has a disk
	// that works again. The caller starts it again with the same settings.
	ErrRestart = errors.New("the node must be started again")

	errKilled = errors.New("the node was killed")
)

// Node is one running Pier. It owns the data directory, the listeners for clients and the parts behind them.
type Node struct {
	cfg      config.Config
	opts     Options
	unlock   func() error
	resolver *transport.Resolver
	public   *httpServer
	redirect *httpServer // nil without a port for HTTP beside HTTPS
	servers  []*httpServer
	parts    *parts
	ended    context.Context         // ends when the node must stop by itself
	end      context.CancelCauseFunc // with ErrRestart, errKilled, or an error that the node can't recover from
	// abandoned is set when the parts may hang because the disk doesn't respond. Closing them could block.
	abandoned bool
}

// New locks the data directory, binds the listeners and opens all parts. Run or Close must follow.
func New(cfg config.Config, opts Options) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	if opts.LostLogLines == nil {
		opts.LostLogLines = func() int64 { return 0 }
	}
	if opts.Clock == nil {
		opts.Clock = time.Now
	}
	n := &Node{cfg: cfg, opts: opts}
	n.ended, n.end = context.WithCancelCause(context.Background())
	if err := n.open(); err != nil {
		n.Close()
		return nil, err
	}
	return n, nil
}

func (n *Node) open() error {
	var err error
	if n.unlock, err = datadir.Open(n.cfg.DataDir, n.cfg.BlobDir, n.cfg.FilesInDataDir()...); err != nil {
		return err
	}
	n.resolver = cluster.NewResolver(cmp.Or(n.opts.Network, transport.System()), n.cfg.DataDir)
	lis, err := n.listen(n.cfg.Listen)
	if err != nil {
		return fmt.Errorf("listen for clients: %w%s", err, portInUseHint(err, "listen"))
	}
	n.public = &httpServer{lis: lis}
	n.servers = []*httpServer{n.public}
	n.parts = &parts{cfg: n.cfg, opts: n.opts}
	if err := n.parts.open(n); err != nil {
		return advise(err)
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

// listen listens for clients. A host name in the address needs no DNS if an earlier start has resolved it.
func (n *Node) listen(address string) (net.Listener, error) {
	return n.resolver.Bind(address, func(at string) (net.Listener, error) { return n.opts.listen(at, listenTCP) })
}

// Close releases the lock, listeners and files that New opened. It is needed only if Run is never called. Calls after
// the first do nothing.
func (n *Node) Close() {
	if n.parts != nil && !n.abandoned {
		n.parts.close()
	}
	for _, s := range n.servers {
		s.close()
	}
	if n.unlock == nil {
		return
	}
	n.resolver.Close()
	if err := n.unlock(); err != nil {
		n.opts.Logger.Warn("can't release the data directory", "err", err)
	}
}

// Run serves until ctx ends, the node leaves its cluster or joins another one, or a part fails. When ctx ends, it hands
// leadership over, lets requests finish within the grace period, and returns nil.
func (n *Node) Run(ctx context.Context) error {
	var servers sync.WaitGroup
	defer servers.Wait()
	defer n.Close()
	for _, s := range n.servers {
		servers.Go(func() {
			if err := s.run(); err != nil {
				n.end(err)
			}
		})
	}
	runCtx, stop := context.WithCancel(context.Background())
	defer stop()
	group, runCtx := errgroup.WithContext(runCtx)
	group.Go(func() error { return n.parts.run(runCtx) })
	group.Go(func() error { return n.watchReady(runCtx) })
	tlsCtx, stopTLS := context.WithCancel(runCtx)
	defer stopTLS()
	group.Go(func() error { return n.parts.certs.Run(tlsCtx) })

	select {
	case <-ctx.Done():
	case <-n.ended.Done():
	case <-runCtx.Done():
	}
	result := context.Cause(n.ended)
	switch {
	case errors.Is(result, errKilled):
		for _, s := range n.servers {
			s.close()
		}
		n.parts.cluster.Kill()
		result = nil
	case result != nil && !errors.Is(result, ErrRestart):
		result = advise(result)
		n.opts.Logger.Error("the node has to stop", "err", result)
		for _, s := range n.servers { // first: without its cluster, the node would answer from old state
			s.close()
		}
		n.parts.cluster.Kill()
		stop()
		n.abandon(func() { _ = group.Wait(); n.parts.close() })
		return result
	case result != nil || ctx.Err() != nil:
		stopTLS() // before the cluster stops, since an interrupted ACME order is recorded in the state
		n.drain(n.servers...)
	}
	stop()
	switch err := group.Wait(); {
	case errors.Is(err, cluster.ErrLeft):
		n.opts.Logger.Info("this node has left its cluster")
	case err != nil && !errors.Is(err, context.Canceled):
		if !errors.Is(result, ErrRestart) {
			return err
		}
		n.opts.Logger.Error("a part of the node failed as it stopped", "err", err)
	}
	return result
}

func (n *Node) watchReady(ctx context.Context) error {
	select {
	case <-ctx.Done():
	case <-n.parts.cluster.Ready():
		n.opts.Logger.Info("ready", "node", n.ID(), "url", n.URL())
		// Not earlier: the state may lack the cluster's users until now.
		if problem, remedy := doctor.Exposure(n.cfg, n.parts.state); problem != "" {
			n.opts.Logger.Warn(problem, "remedy", remedy, "listen", n.cfg.Listen)
		}
		if n.cfg.UI {
			n.opts.Logger.Info("open the web UI in a browser", "url", n.uiURL())
		}
	}
	return nil
}

// Kill ends the node as if its process had been killed. Run then returns.
func (n *Node) Kill() { n.end(errKilled) }

// Ready is closed once this node is a member of its cluster and accepts pushes.
func (n *Node) Ready() <-chan struct{} { return n.parts.cluster.Ready() }

// URL returns the URL for clients.
func (n *Node) URL() string {
	if n.cfg.Access.Secure() {
		return "https://" + n.Address()
	}
	return "http://" + n.Address()
}

// Address returns the host and port for clients.
func (n *Node) Address() string { return n.public.address() }

// ClusterAddress returns the host and port of the cluster port.
func (n *Node) ClusterAddress() string { return n.parts.cluster.Addr() }

// ID returns the node's Raft ID.
func (n *Node) ID() string { return string(n.parts.cluster.ID()) }

// Name returns the setting name.
func (n *Node) Name() string { return n.cfg.Name }

// Cluster returns the node's consensus part, for tests.
func (n *Node) Cluster() *cluster.Cluster { return n.parts.cluster }

// State returns the replicated state, for tests.
func (n *Node) State() *fsm.State { return n.parts.state }

// Disk returns the disk of the data directory, for tests.
func (n *Node) Disk() *disk.Disk { return n.parts.disks.data.disk }

// Images returns the images of the cluster, as this node serves them.
func (n *Node) Images() *images.Images { return n.parts.images }

// Blobs returns the part of the node that stores and replicates blobs.
func (n *Node) Blobs() *blobsync.Sync { return n.parts.blobs }

// Mirror returns the upstreams of the cluster, as this node uses them.
func (n *Node) Mirror() *mirror.Mirror { return n.parts.mirror }

// Exposure returns the security problem of this node's access from other machines, or "" if there is none.
func (n *Node) Exposure() string {
	problem, _ := doctor.Exposure(n.cfg, n.parts.state)
	return problem
}

// CertificateFault returns why the configured certificate isn't in use, or nil. It is for tests of nodes with HTTPS.
func (n *Node) CertificateFault() error { return n.parts.certs.Server.Fault() }

// advise adds the remedy to errors that would recur after a restart.
func advise(err error) error {
	switch damaged := new(boltfile.DamagedError); {
	case errors.As(err, &damaged) && filepath.Base(damaged.Path) != datadir.StateFile:
		return fmt.Errorf("%w; %s", err, cluster.Repair)
	case errors.As(err, &damaged):
		return fmt.Errorf("%w; %s", err, datadir.LostState)
	case errors.Is(err, fsm.ErrOverwritten), errors.Is(err, raftlog.ErrOverwritten):
		return fmt.Errorf("%w: nodes with lost or restored disks formed a majority, and may lack acknowledged "+
			"changes; keep a copy of this node's data directory, then %s", err, cluster.StartAnew)
	}
	return err
}

// portInUseHint names the setting to change if another program uses the port.
func portInUseHint(err error, setting string) string {
	if errors.Is(err, syscall.EADDRINUSE) {
		return "; stop the program that uses it, or choose another port with --" + setting
	}
	return ""
}
