package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"pier/cluster/transport"
	"pier/internal/model"
)

// stateCopyTimeout is how long another node may take to check and copy its state before it begins to send it.
const stateCopyTimeout = 10 * time.Minute

// serveState sends a snapshot to a member whose own state is damaged.
func (c *stateComparer) serveState(w http.ResponseWriter, r *http.Request) {
	snapshot, err := c.openAgreedState(r.Context(), peerOf(r.Context()))
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	defer func() { _ = snapshot.Close() }()

	_, _ = io.Copy(w, snapshot) // The snapshot's checksum reveals an incomplete transfer.
}

// openAgreedState returns a snapshot that a majority agrees with, and that includes every entry that the caller can
// have applied.
func (c *stateComparer) openAgreedState(ctx context.Context, caller model.NodeID) (io.ReadCloser, error) {
	if err := c.reads.readIndex(ctx); err != nil {
		return nil, err
	}
	if _, isMember := c.node.raft.Server(caller); !isMember {
		return nil, ErrNodeUnknown
	}

	if !c.node.state.Checked() {
		return nil, errors.New("this node is still checking its own state")
	}
	if err := c.compare(ctx); err != nil {
		return nil, err
	}

	return c.node.state.OpenSnapshot()
}

// FetchState asks the other nodes in turn for a snapshot that a majority agrees with, until save has accepted one. If
// no node provides one, the error gives each node's reason.
func (c *Cluster) FetchState(ctx context.Context, save func(io.Reader) error) error {
	return fetchState(ctx, c.cfg, c.identity.get(), c.port, save)
}

// FetchState is like Cluster.FetchState, for a node that hasn't started. It relies only on the node's identity file,
// because the damaged state may not even tell who the members are.
func FetchState(ctx context.Context, cfg Config, save func(io.Reader) error) error {
	cfg = cfg.withDefaults()
	own, err := loadIdentity(cfg.DataDir)
	if err != nil {
		return err
	}

	port, err := transport.New(cfg.portConfig(own.ID, nil))
	if err != nil {
		return err
	}
	defer port.Close()

	return fetchState(ctx, cfg, own, port, save)
}

func fetchState(ctx context.Context, cfg Config, own identity, port *transport.Port, save func(io.Reader) error) error {
	addresses := slices.Concat(own.Peers, cfg.Join)
	slices.Sort(addresses)

	failure := errors.New("no other node has provided a state that a majority agrees with")
	for _, address := range slices.Compact(addresses) {
		if cfg.isOwnAddress(ctx, address) {
			continue
		}

		err := fetchStateFrom(ctx, port, address, save)
		if err == nil {
			return nil
		}
		failure = fmt.Errorf("%w; %s: %w", failure, address, err)
	}

	return failure
}

func fetchStateFrom(ctx context.Context, port *transport.Port, address string, save func(io.Reader) error) error {
	client := newAddressTransport(port, address)
	client.ResponseHeaderTimeout = stateCopyTimeout
	defer client.CloseIdleConnections()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://peer/cluster/state", nil)
	if err != nil {
		return err
	}

	response, err := client.RoundTrip(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()

	if response.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(io.LimitReader(response.Body, maxResponseSize))
		return errors.New(strings.TrimSpace(string(reason)))
	}

	return save(response.Body)
}
