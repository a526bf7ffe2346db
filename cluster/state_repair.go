package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"pier/cluster/raftlog"
	"pier/cluster/transport"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

// A damaged node prefers a state that a majority agrees with. Failing that, it accepts one intact peer's state that has
// reached a certain log index, which this file calls the needed index. DESIGN.md explains why that is safe.

const (
	// stateCopyTimeout is how long another node may take to check and copy its state before it begins to send it.
	stateCopyTimeout = 10 * time.Minute
	// needsMajority takes the place of a needed index if only a majority's state will do.
	needsMajority = 0
)

var errStateRefused = errors.New("refused")

// serveState sends a snapshot to a member whose own state is damaged.
func (c *stateComparer) serveState(w http.ResponseWriter, r *http.Request) {
	needed, _ := strconv.ParseUint(r.FormValue("index"), 10, 64)

	snapshot, err := c.openAgreedState(r.Context(), peerOf(r.Context()), needed)
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	defer func() { _ = snapshot.Close() }()

	_, _ = io.Copy(w, snapshot) // The snapshot's checksum reveals an incomplete transfer.
}

// openAgreedState returns a snapshot that no voter contradicts, and that has reached the needed index. With
// needsMajority, a majority must agree with it, and it includes every entry that the caller can have applied.
func (c *stateComparer) openAgreedState(
	ctx context.Context, caller model.NodeID, needed uint64,
) (io.ReadCloser, error) {
	if !c.node.state.Checked() {
		return nil, cmp.Or(c.node.state.Damage(), errors.New("this node is still checking its own state"))
	}

	if needed == needsMajority {
		if err := c.reads.readIndex(ctx); err != nil {
			return nil, err
		}
	} else if len(c.node.state.Checksums(needed)) == 0 {
		return nil, fmt.Errorf("this node has no verified state that reaches log entry %d", needed)
	}

	if _, isMember := c.node.raft.Server(caller); !isMember {
		return nil, ErrNodeUnknown
	}

	err := c.compare(ctx)
	standsAlone := needed != needsMajority && errors.Is(err, errNoComparison)
	if err != nil && !standsAlone {
		return nil, err
	}

	return c.node.state.OpenSnapshot()
}

// FetchState asks the other nodes in turn for an intact snapshot, until save has accepted one. If no node provides
// one, the error gives each node's reason.
func (c *Cluster) FetchState(ctx context.Context, save func(io.Reader) error) error {
	fetch := stateFetch{cfg: c.cfg, peers: c.peers, save: save}
	own := c.identity.get()

	if errors.Is(c.state.Damage(), errOutvoted) {
		return fetch.run(ctx, own, needsMajority)
	}

	return fetch.run(ctx, own, neededIndex(c.raft.Log, c.state.AppliedIndex()))
}

// FetchState is like Cluster.FetchState, for a node that hasn't started. It finds the other nodes through the identity
// file, because the damaged state may not even tell who the members are. applied is the index of the last entry that
// the damaged state has applied, or 0 if that can't be read.
func FetchState(ctx context.Context, cfg Config, applied uint64, save func(io.Reader) error) error {
	cfg = cfg.withDefaults()
	own, err := loadIdentity(cfg.DataDir)
	if err != nil {
		return err
	}

	needed, complete, err := examineLog(cfg.DataDir, applied)
	if err != nil {
		return err
	}

	// Record the loss now, because it can't be seen any more once the state is replaced.
	if !complete && len(own.Members) > 1 {
		own.setOutdated(faultIncomplete)
		if err := writeIdentity(cfg.DataDir, own); err != nil {
			return err
		}
	}

	port, err := transport.New(cfg.portConfig(own.ID, nil))
	if err != nil {
		return err
	}
	defer port.Close()

	return stateFetch{cfg: cfg, peers: &peers{port: port}, save: save}.run(ctx, own, needed)
}

// examineLog returns the needed index for the stopped node in dir, and reports whether its log still appears to end
// where it did. A torn record counts as a loss, because a damaged state can't vouch that it was never applied.
func examineLog(dir string, applied uint64) (needed uint64, complete bool, err error) {
	log, err := openOldLog(dir)
	if log == nil {
		return applied, false, err
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	_, end, err := log.Span()
	complete = end >= max(applied, 1) && !log.Torn() && !log.ShowsLoss(end)
	return neededIndex(log, applied), complete, err
}

// neededIndex returns the log index that a new state must have reached, so that this node loses no entry by taking it.
// If neither the log nor the state tells how far the node had come, the result is 0, which is needsMajority.
func neededIndex(log *raftlog.Store, applied uint64) uint64 {
	start, end, err := log.Span()
	if err != nil || end < max(applied, 1) || log.CheckEntries(0) != nil {
		return max(applied, end)
	}

	return max(start, 1)
}

// stateFetch is one attempt to download a state.
type stateFetch struct {
	cfg   Config
	peers *peers
	save  func(io.Reader) error
}

// run asks all known addresses for a majority's state. It then asks the nodes that have refused for their own states,
// unless needed is needsMajority.
func (f stateFetch) run(ctx context.Context, own identity, needed uint64) error {
	addresses := slices.Concat(own.Peers, f.cfg.Join)
	addresses = slices.DeleteFunc(addresses, func(address string) bool { return f.cfg.isOwnAddress(ctx, address) })
	slices.Sort(addresses)

	refusing, err := f.askInTurn(ctx, slices.Compact(addresses), needsMajority)
	if len(refusing) > 0 && needed != needsMajority {
		_, err = f.askInTurn(ctx, refusing, needed)
	}

	return err
}

// askInTurn downloads a state from the first address that provides one. If none does, it returns the addresses that
// have responded with a refusal, and an error.
func (f stateFetch) askInTurn(ctx context.Context, addresses []string, needed uint64) (refusing []string, _ error) {
	failure := errors.New("no other node has provided an intact state")

	for _, address := range addresses {
		err := f.download(ctx, address, needed)
		if err == nil {
			return nil, nil
		}

		if errors.Is(err, errStateRefused) {
			refusing = append(refusing, address)
		}
		failure = fmt.Errorf("%w; %s: %w", failure, address, err)
	}

	return refusing, failure
}

// download saves the state of the node at address.
func (f stateFetch) download(ctx context.Context, address string, needed uint64) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() { f.watchDisk(ctx, address, cancel) })

	client := newAddressTransport(f.peers.port, "", address)
	client.ResponseHeaderTimeout = stateCopyTimeout
	defer client.CloseIdleConnections()

	url := fmt.Sprint("http://peer/cluster/state?index=", needed)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}

	response, err := client.RoundTrip(request)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	defer func() { _ = response.Body.Close() }()

	if response.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(io.LimitReader(response.Body, maxResponseSize))
		return fmt.Errorf("%w: %s", errStateRefused, strings.TrimSpace(string(reason)))
	}

	return f.save(response.Body)
}

// watchDisk cancels a download once the sender reports that its disk hangs. No timeout could tell that from the copy
// of a large state, and a node that hasn't started doesn't probe its peers.
func (f stateFetch) watchDisk(ctx context.Context, address string, cancel context.CancelCauseFunc) {
	wait.Every(ctx, time.Second, func() {
		var sender report
		err := f.peers.callAddress(ctx, address, "measure", struct{}{}, &sender)
		if err == nil && sender.DiskHangs {
			cancel(disk.ErrHangs)
		}
	})
}
