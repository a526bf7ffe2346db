package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
)

const (
	// largeSize is the size of a large upload in bytes.
	largeSize = 72 << 20
	// largeHead is the size of a large upload's first chunk. It exceeds the default of blobsync.Config.LargeLayer, so
	// other nodes start to copy the upload while it is still in progress.
	largeHead = 65 << 20
	// maxLargeImages is how many large uploads a run finishes. Later ones are canceled, so that the disks don't fill up.
	maxLargeImages = 6
	largeRepo      = "chaos/large"
)

// largeUpload is an upload that its client resumes after a failure. Its origin is the node that receives it from the
// client, and its followers are the nodes that copy it from the origin while it is in progress.
type largeUpload struct {
	origin   *node
	location string
	data     []byte
	blob     blob
}

// breakLargeUpload kills the origin or a follower of a large upload at about the time when the last chunk arrives. The
// origin is restarted at once, and a follower only after the push. The client must be able to finish the upload and
// push its image. Sometimes the client cancels the upload instead.
func (w *workload) breakLargeUpload(killOrigin bool) error {
	u := &largeUpload{origin: w.pick(), blob: blob{seed: w.seed.Add(1), size: largeSize}}
	u.data = content(u.blob.seed, largeSize)
	u.blob.digest = digest.FromBytes(u.data)

	victim, err := w.beginLarge(u)
	if err != nil {
		return errors.Join(err, u.cancel())
	}
	if killOrigin {
		victim = u.origin
	}

	cancels := w.largeImages >= maxLargeImages || rand.IntN(5) == 0
	report("  the origin is %s; kill %s; the client cancels: %t", u.origin.Name, victim.Name, cancels)

	killed := make(chan error, 1)
	go func() {
		w.wait(0, 150*time.Millisecond)
		err := victim.Kill()
		if killOrigin {
			err = errors.Join(err, victim.Start())
		}
		killed <- err
	}()

	if !cancels {
		_ = u.finish() // This attempt races with the kill, so it may fail.
	}
	killErr := <-killed

	if err := w.endLarge(u, cancels); err != nil {
		w.violate("a large upload to %s fails after %s was killed: %v", u.origin.Name, victim.Name, err)
	}
	return errors.Join(killErr, victim.Start())
}

// beginLarge starts the upload and sends its first chunk. It waits until another node has begun to copy the upload, and
// returns that node.
func (w *workload) beginLarge(u *largeUpload) (*node, error) {
	var earlierCopies []string
	for _, x := range w.cluster.nodes {
		earlierCopies = append(earlierCopies, x.followed()...)
	}
	isNew := func(file string) bool { return !slices.Contains(earlierCopies, file) }

	if resp := u.sendHead(); !resp.hasStatus(http.StatusAccepted) {
		return nil, fmt.Errorf("upload to %s: %s", u.origin.Name, resp)
	}

	var follower *node
	err := w.retry(time.Now().Add(readyTimeout), func() error {
		for _, x := range w.some(len(w.cluster.nodes)) {
			if slices.ContainsFunc(x.followed(), isNew) {
				follower = x
				return nil
			}
		}
		return errors.New("no other node has started to copy the upload")
	})
	if err != nil {
		w.violate("no node copies a large upload while %s receives it", u.origin.Name)
		return nil, err
	}

	return follower, nil
}

// endLarge cancels the upload, or finishes it and pushes its image. It retries while the cluster recovers.
func (w *workload) endLarge(u *largeUpload, cancels bool) error {
	deadline := time.Now().Add(2 * readyTimeout)
	if cancels {
		return w.retry(deadline, u.cancel)
	}

	if err := w.retry(deadline, u.finish); err != nil {
		return err
	}

	w.largeImages++
	return w.retry(deadline, func() error { return w.putLarge(u) })
}

func (u *largeUpload) sendHead() response {
	resp := u.origin.do(requestTimeout, http.MethodPost, "/v2/"+largeRepo+"/blobs/uploads/", nil)
	if !resp.hasStatus(http.StatusAccepted) {
		return resp
	}

	u.location = resp.header.Get("Location")
	return u.origin.do(pushTimeout, http.MethodPatch, u.location, u.data[:largeHead])
}

// finish sends the bytes that the origin doesn't have yet, and commits the upload. It does nothing if the blob already
// exists.
func (u *largeUpload) finish() error {
	if u.origin.headBlob(requestTimeout, largeRepo, u.blob.digest).hasStatus(http.StatusOK) {
		return nil
	}

	resp := u.origin.do(requestTimeout, http.MethodGet, u.location, nil)
	switch {
	case resp.hasStatus(http.StatusNotFound) && u.origin.hasFile(u.blob.digest):
		// The origin died after it stored the blob, but before it linked the blob to the repository. Start over.
		resp = u.origin.upload(largeRepo, u.blob)

	case resp.hasStatus(http.StatusNoContent):
		received := resp.header.Get("Range")
		lastByte, err := strconv.Atoi(strings.TrimPrefix(received, "0-"))
		if err != nil || lastByte < largeHead-1 || lastByte >= largeSize {
			return fmt.Errorf("the node had accepted %d bytes, but reports the range %q", largeHead, received)
		}
		resp = u.origin.do(pushTimeout, http.MethodPut, u.location+"?digest="+u.blob.digest.String(), u.data[lastByte+1:])
	}

	if !resp.hasStatus(http.StatusCreated) {
		return fmt.Errorf("finish the upload: %s", resp)
	}
	return nil
}

func (u *largeUpload) cancel() error {
	resp := u.origin.do(requestTimeout, http.MethodDelete, u.location, nil)
	if !resp.hasStatus(http.StatusNoContent) && !resp.hasStatus(http.StatusNotFound) {
		return fmt.Errorf("cancel the upload: %s", resp)
	}
	return nil
}

// putLarge pushes an image with the upload's blob as its layer.
func (w *workload) putLarge(u *largeUpload) error {
	config := w.randomBlob()
	if resp := u.origin.upload(largeRepo, config); !resp.hasStatus(http.StatusCreated) {
		return fmt.Errorf("push the image: %s", resp)
	}

	manifest := manifestOf("", config, u.blob)
	tag := fmt.Sprint("l", u.blob.seed)
	if resp := u.origin.putManifest(largeRepo, tag, manifest); !resp.hasStatus(http.StatusCreated) {
		return fmt.Errorf("push the image: %s", resp)
	}

	w.keep(&trackedImage{
		repo:         largeRepo,
		digest:       digest.FromBytes(manifest),
		blobs:        []blob{config, u.blob},
		acknowledged: true,
	})
	return nil
}
