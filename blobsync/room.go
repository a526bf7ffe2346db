package blobsync

import (
	"context"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/units"
)

// A disk that is full refuses every push; see full_disks.go. This file is about a blob that is too large for disks that
// still take other blobs. A disk has room for a blob if the blob would fit once all temporary files were gone.

// TooLargeError reports that this node, or too many of the other nodes, have no room for a blob. It matches
// disk.ErrNoSpace.
type TooLargeError struct {
	// Size is a lower bound for the blob's size, in bytes.
	Size int64
	// FitsHere is true if only the other nodes lack the room.
	FitsHere bool
	// Other names a node that should receive the blob instead. It is empty unless a write quorum of the other nodes has
	// room for Needed bytes.
	Other  model.NodeID
	Needed int64
}

func (e *TooLargeError) Unwrap() error { return disk.ErrNoSpace }

func (e *TooLargeError) Error() string {
	const remedy = "push a smaller layer, or add disk space; `pier cluster status` shows the free space"
	layer := fmt.Sprintf("a layer of at least %s doesn't fit", units.FormatSize(e.Size))

	switch {
	case e.Other != "":
		return layer + " on the disk of this node; push again, and another node will receive it"
	case e.FitsHere:
		return layer + " on enough of the nodes' disks; " + remedy
	default:
		return layer + " on the disk of this node; " + remedy
	}
}

// roomRequest asks a node whether it has room for a blob.
type roomRequest struct {
	Size   int64
	Digest digest.Digest // empty if it isn't known yet
}

// CheckRoom returns a *TooLargeError if this node has no room for an upload of size bytes, and disk.ErrNoSpace if it
// has none for any upload. If d isn't empty, a write quorum must have room too. Without the digest, a node couldn't
// tell that it already has the blob. A node that doesn't respond within a second counts as having room.
//
// CheckRoom accepts up to store.UploadSpace bytes at once, because every disk that isn't full has that much.
func (s *Sync) CheckRoom(ctx context.Context, d digest.Digest, size int64) error {
	if size <= store.UploadSpace {
		return nil
	}

	if !s.hasRoomFor(size) {
		if isFull := !s.hasRoomFor(0); isFull {
			return disk.ErrNoSpace
		}
		return &TooLargeError{Size: size, Other: s.NodeWithRoom(ctx, size), Needed: size}
	}

	if d == "" {
		return nil
	}

	layout := s.layout()
	_, lacking := s.askRoom(ctx, layout, roomRequest{Size: size, Digest: d}, s.peers.ID())
	if len(lacking) > 0 && !layout.Durable(without(layout.Storing(), lacking)) {
		return &TooLargeError{Size: size, FitsHere: true}
	}

	return nil
}

// HasFilledDisk reports whether an open upload, which the disk has refused after size bytes, has filled the disk by
// itself. If not, the upload may fit once other uploads have ended.
func (s *Sync) HasFilledDisk(size int64) bool {
	return size > store.UploadSpace && s.hasRoomFor(0) && !s.hasRoomFor(size)
}

// RefuseUnfinished returns the *TooLargeError for an upload that has filled the disk with its first size bytes.
func (s *Sync) RefuseUnfinished(ctx context.Context, size int64) error {
	// The blob's full size is unknown. Nodes with only a little more room would most likely fill up too.
	needed := 2 * size
	return &TooLargeError{Size: size, Other: s.NodeWithRoom(ctx, needed), Needed: needed}
}

// NodeWithRoom returns another node that has room for size bytes, provided that a write quorum of the other nodes has.
// Otherwise it returns "".
func (s *Sync) NodeWithRoom(ctx context.Context, size int64) model.NodeID {
	layout := s.layout()

	withRoom, _ := s.askRoom(ctx, layout, roomRequest{Size: size})
	if !layout.Durable(withRoom) {
		return ""
	}
	return withRoom[0]
}

// hasRoomFor is like store.Store.HasRoomFor, but allows for the replicas that can still move to the bucket.
func (c *cluster) hasRoomFor(size int64) bool {
	if c.store.HasRoomFor(size) {
		return true
	}

	_, bucketFreesSpace := c.cfg.Bucket.Progress()
	usage, err := c.store.Space.Usage()
	return bucketFreesSpace && err == nil && size <= usage.Size-usage.Reserve-store.UploadSpace
}

// askRoom asks the other storage nodes, and returns as soon as those with room form a write quorum together with known.
// Nodes that don't respond are in neither list, and neither are the nodes of a version that doesn't know the request.
func (c *cluster) askRoom(
	ctx context.Context, layout *placement.Layout, request roomRequest, known ...model.NodeID,
) (withRoom, lacking []model.NodeID) {
	withRoom = slices.Clone(known)
	if layout.Durable(withRoom) {
		return withRoom, nil
	}

	ctx, cancel := context.WithTimeout(ctx, fullTimeout)
	defer cancel()

	type response struct {
		id      model.NodeID
		hasRoom bool
	}

	others := without(layout.Storing(), []model.NodeID{c.peers.ID()})
	responses := make(chan response, len(others))
	go func() {
		defer close(responses)

		peerrpc.Each(others, func(_ int, id model.NodeID) {
			var hasRoom bool
			if err := c.rpc().Call(ctx, id, "room", request, &hasRoom); err == nil {
				responses <- response{id: id, hasRoom: hasRoom}
			}
		})
	}()

	for r := range responses {
		if !r.hasRoom {
			lacking = append(lacking, r.id)
			continue
		}

		withRoom = append(withRoom, r.id)
		if layout.Durable(withRoom) {
			break
		}
	}

	return withRoom, lacking
}

// serveRoom reports whether this node has room for a blob, or needs none because the blob is already here.
func (s server) serveRoom(_ context.Context, request roomRequest) (bool, error) {
	blob := model.Blob{Digest: request.Digest, Size: request.Size}
	isHere := blob.Digest.Validate() == nil && s.IsArriving(blob)

	return isHere || s.hasRoomFor(request.Size), nil
}
