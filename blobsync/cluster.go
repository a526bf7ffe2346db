package blobsync

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/model"
)

// cluster is this node's view of the cluster: which nodes there are, which blobs they should hold, and which they have.
// All parts of Sync share it.
type cluster struct {
	cfg   Config
	store *store.Store
	index Index
	peers Peers
	full  fullNodes
	// leaving is true when this node is about to leave the cluster: neither pushes nor other nodes may rely on its copies.
	leaving   atomic.Bool
	upstreams atomic.Pointer[Upstreams]
}

// layout returns the placement on the current nodes. It has no nodes if the state can't be read.
func (c *cluster) layout() *placement.Layout { return c.layoutOf(c.peers.Nodes()) }

func (c *cluster) layoutOf(nodes []model.Node) *placement.Layout {
	return placement.New(nodes, c.cfg.Replication())
}

// keepsFile reports whether a blob is on this disk, and not only in the cache.
func (c *cluster) keepsFile(b model.Blob) bool {
	return c.store.Keeps(b.Digest, b.Size)
}

// without returns the nodes that aren't among the excluded ones.
func without(nodes, excluded []model.NodeID) []model.NodeID {
	return slices.DeleteFunc(slices.Clone(nodes), func(id model.NodeID) bool { return slices.Contains(excluded, id) })
}

// eachPage calls fn for all blobs of the state, a page at a time.
func (c *cluster) eachPage(ctx context.Context, fn func([]model.Blob) error) error {
	var last digest.Digest
	for ctx.Err() == nil {
		page, more, err := c.index.Blobs(last, pageSize)
		if err == nil && len(page) > 0 {
			err = fn(page)
			last = page[len(page)-1].Digest
		}
		if err != nil || !more {
			return err
		}
	}
	return ctx.Err()
}

// digestsOf returns the digests of the blobs that ok returns true for.
func digestsOf(blobs []model.Blob, ok func(model.Blob) bool) []digest.Digest {
	out := []digest.Digest{}
	for _, b := range blobs {
		if ok(b) {
			out = append(out, b.Digest)
		}
	}
	return out
}

// askList asks a node a question, such as "has", about a list of blobs. It returns the digests for which the answer is
// yes.
func (c *cluster) askList(
	ctx context.Context, id model.NodeID, question string, blobs []model.Blob,
) ([]digest.Digest, error) {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()

	return askJSON[[]digest.Digest](ctx, c, id, question, blobs)
}

// askJSON posts a request to a node, and decodes its response.
func askJSON[Response any](
	ctx context.Context, c *cluster, id model.NodeID, question string, request any,
) (response Response, err error) {
	resp, err := c.post(ctx, id, question, request)
	if err != nil {
		return response, err
	}
	defer func() { _ = resp.Body.Close() }()

	err = json.NewDecoder(io.LimitReader(resp.Body, maxMessageSize)).Decode(&response)
	return response, err
}

// askAll calls ask for all nodes at once, and returns the results of the calls that succeed before ctx ends. It doesn't
// wait for the others, since a call about this node's own disk can't be canceled.
func askAll[T any](ctx context.Context, nodes []model.NodeID, ask func(model.NodeID) (T, error)) map[model.NodeID]T {
	type reply struct {
		node   model.NodeID
		result T
		err    error
	}

	replies := make(chan reply, len(nodes))
	for _, id := range nodes {
		go func() {
			result, err := ask(id)
			replies <- reply{id, result, err}
		}()
	}

	results := make(map[model.NodeID]T, len(nodes))
	for range nodes {
		select {
		case <-ctx.Done():
			return results
		case r := <-replies:
			if r.err == nil {
				results[r.node] = r.result
			}
		}
	}

	return results
}

// post sends a request, usually a list of blobs, to a node as JSON. An answer other than 200 is an error.
func (c *cluster) post(ctx context.Context, id model.NodeID, question string, request any) (*http.Response, error) {
	data, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	url := fmt.Sprintf("http://%s/blobs/%s", id, question)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	resp, err := c.peers.Transport().RoundTrip(req)
	if err == nil && resp.StatusCode != http.StatusOK {
		return nil, errors.Join(errors.New("answered "+resp.Status), resp.Body.Close())
	}
	return resp, err
}

// askHave returns those of the blobs that a node has on its disk.
func (c *cluster) askHave(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	if id == c.peers.ID() {
		return c.have(blobs), nil
	}
	return c.askList(ctx, id, "has", blobs)
}

// askReads returns those of the blobs that a node can read from its disk, also if they are only cached.
func (c *cluster) askReads(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	if id == c.peers.ID() {
		return c.readable(blobs), nil
	}
	return c.askList(ctx, id, "reads", blobs)
}

// have returns those of the blobs that are on this disk, and synced.
func (c *cluster) have(blobs []model.Blob) []digest.Digest {
	return digestsOf(blobs, func(b model.Blob) bool { return c.store.HasReplica(b.Digest, b.Size) })
}

// readable returns those of the blobs that are on this disk, also if they are only cached.
func (c *cluster) readable(blobs []model.Blob) []digest.Digest {
	return digestsOf(blobs, func(b model.Blob) bool { return c.store.Has(b.Digest, b.Size) })
}
