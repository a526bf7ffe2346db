package blobsync

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// minVerifyRate is how many bytes a second a node must read for a verification not to time out.
const minVerifyRate = 1 << 20

// dropDamagedLastReplicas makes the nodes verify each blob for which replicas lists only one node. It deletes the
// entries of the blobs that don't pass. A node that finds damage fetches the blob again, which is still possible
// because the caller then keeps the other replicas.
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

	intact := askAll(ctx, slices.Collect(maps.Keys(lists)), func(id model.NodeID) ([]digest.Digest, error) {
		return c.askIntact(ctx, id, lists[id])
	})
	for id, digests := range intact {
		for _, d := range digests {
			replicas[d] = []model.NodeID{id}
		}
	}
}

// askIntact returns those of the blobs that a node has just read from its disk without finding damage. A node with
// version 0.1.0 ignores the parameter verify, and only says which blobs it has.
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

	return askJSON[[]digest.Digest](ctx, c, id, "has?verify=1", blobs)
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

// serveHas answers which of the listed blobs this node has replicas of. With verify=1, it reads them first.
func (s server) serveHas(w http.ResponseWriter, r *http.Request) {
	pick := s.have
	if r.URL.Query().Has("verify") {
		pick = func(blobs []model.Blob) []digest.Digest { return s.intact(r.Context(), blobs) }
	}

	serveList(pick)(w, r)
}
