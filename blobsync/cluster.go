package blobsync

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/model"
	"pier/internal/peerrpc"
)

// cluster is this node's view of the cluster: which nodes there are, which blobs they should hold, and which blobs they
// actually have. All parts of Sync share it.
type cluster struct {
	cfg       Config
	store     *store.Store
	index     Index
	peers     Peers
	full      fullNodes
	upstreams atomic.Pointer[Upstreams]

	// leaving is true while this node is about to leave the cluster. Neither pushes nor other nodes may then rely on its
	// replicas.
	leaving atomic.Bool
}

// layout returns the placement of blobs on the current nodes. The layout is empty if the replicated state can't be
// read.
func (c *cluster) layout() *placement.Layout { return c.layoutOf(c.peers.Nodes()) }

func (c *cluster) layoutOf(nodes []model.Node) *placement.Layout {
	return placement.New(nodes, c.cfg.Replication())
}

// keepsFile reports whether a blob is on this disk and safe from cache eviction.
func (c *cluster) keepsFile(b model.Blob) bool {
	return c.store.Keeps(b.Digest, b.Size)
}

// without returns a copy of nodes from which the excluded nodes are removed.
func without(nodes, excluded []model.NodeID) []model.NodeID {
	return slices.DeleteFunc(slices.Clone(nodes), func(id model.NodeID) bool { return slices.Contains(excluded, id) })
}

// filterBlobs returns a new slice with the blobs for which keep returns true.
func filterBlobs(blobs []model.Blob, keep func(model.Blob) bool) []model.Blob {
	return slices.DeleteFunc(slices.Clone(blobs), func(b model.Blob) bool { return !keep(b) })
}

// signal wakes the goroutine that receives from a buffered channel. It does nothing if a signal is already pending.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// eachPage calls fn with all blobs in the replicated state, one page at a time. It stops at the first error.
func (c *cluster) eachPage(ctx context.Context, fn func([]model.Blob) error) error {
	var last digest.Digest
	for ctx.Err() == nil {
		page, more, err := c.index.Blobs(last, pageSize)
		if err != nil {
			return err
		}

		if len(page) > 0 {
			if err := fn(page); err != nil {
				return err
			}
			last = page[len(page)-1].Digest
		}

		if !more {
			return nil
		}
	}

	return ctx.Err()
}

// digestsOf returns the digests of the blobs for which match returns true. The result is never nil.
func digestsOf(blobs []model.Blob, match func(model.Blob) bool) []digest.Digest {
	digests := []digest.Digest{}
	for _, b := range blobs {
		if match(b) {
			digests = append(digests, b.Digest)
		}
	}

	return digests
}

// askList posts a list of blobs to one of a node's endpoints, such as "has" or "lacks", and returns the digests of the
// blobs that the node confirms. Sync.Handler lists the endpoints.
func (c *cluster) askList(
	ctx context.Context, id model.NodeID, endpoint string, blobs []model.Blob,
) ([]digest.Digest, error) {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()

	var confirmed []digest.Digest
	err := c.rpc().Call(ctx, id, endpoint, blobs, &confirmed)
	return confirmed, err
}

// rpc returns the client for the endpoints of Sync.Handler on other nodes.
func (c *cluster) rpc() peerrpc.Client {
	return peerrpc.Client{Transport: c.peers.Transport(), Prefix: "/blobs/", Limit: maxMessageSize}
}

// askHave asks a node which of the blobs it stores as durable replicas, and returns their digests.
func (c *cluster) askHave(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	if id == c.peers.ID() {
		return c.have(blobs), nil
	}
	return c.askList(ctx, id, "has", blobs)
}

// askReads returns the digests of the blobs that a node can read from its disk, including cached blobs.
func (c *cluster) askReads(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	if id == c.peers.ID() {
		return c.readable(blobs), nil
	}
	return c.askList(ctx, id, "reads", blobs)
}

// have returns the digests of the blobs that this node stores as durable replicas.
func (c *cluster) have(blobs []model.Blob) []digest.Digest {
	return digestsOf(blobs, func(b model.Blob) bool { return c.store.HasReplica(b.Digest, b.Size) })
}

// readable returns the digests of the blobs that are on this disk, including cached blobs.
func (c *cluster) readable(blobs []model.Blob) []digest.Digest {
	return digestsOf(blobs, func(b model.Blob) bool { return c.store.Has(b.Digest, b.Size) })
}
