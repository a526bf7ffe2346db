package blobsync

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/peerrpc"
)

// minVerifyRate is the slowest disk speed, in bytes per second, that the timeout for verifying replicas allows for.
const minVerifyRate = 1 << 20

// dropDamagedLastReplicas finds the blobs for which replicas lists only one node, and asks that node to verify them.
// Blobs that fail verification are deleted from the replicas map, so that the caller keeps the replica that it was
// about to give up. The node with the damaged file can then fetch the blob again.
func (c *cluster) dropDamagedLastReplicas(
	ctx context.Context, blobs []model.Blob, replicas map[digest.Digest][]model.NodeID,
) {
	lists := make(map[model.NodeID][]model.Blob)
	for _, b := range blobs {
		if nodes := replicas[b.Digest]; len(nodes) == 1 {
			lists[nodes[0]] = append(lists[nodes[0]], b)
			delete(replicas, b.Digest)
		}
	}

	intact := peerrpc.AskAll(ctx, slices.Collect(maps.Keys(lists)), func(id model.NodeID) ([]digest.Digest, error) {
		return c.askIntact(ctx, id, lists[id])
	})
	for id, digests := range intact {
		for _, d := range digests {
			replicas[d] = []model.NodeID{id}
		}
	}
}

// askIntact asks a node to verify its replicas of the blobs, and returns the digests of the intact ones.
func (c *cluster) askIntact(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	if id == c.peers.ID() {
		return c.intact(ctx, blobs), nil
	}

	timeout := idleTimeout
	for _, b := range blobs {
		timeout += time.Duration(1+b.Size/minVerifyRate) * time.Second
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var intact []digest.Digest
	err := c.rpc().Call(ctx, id, "has?verify=1", blobs, &intact)
	return intact, err
}

// intact reads and hashes this node's replicas of the blobs, and returns those that match their digests.
func (c *cluster) intact(ctx context.Context, blobs []model.Blob) []digest.Digest {
	return digestsOf(blobs, func(b model.Blob) bool {
		if ctx.Err() != nil || !c.store.HasReplica(b.Digest, b.Size) {
			return false
		}

		return c.store.Scrub(b.Digest) == nil
	})
}

// serveHas responds with the digests of the listed blobs that have a replica on this node. With the parameter verify=1,
// it first verifies each replica.
func (s server) serveHas(w http.ResponseWriter, r *http.Request) {
	pick := s.have
	if r.URL.Query().Has("verify") {
		pick = func(blobs []model.Blob) []digest.Digest { return s.intact(r.Context(), blobs) }
	}

	serveList(pick)(w, r)
}
