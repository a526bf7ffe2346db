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
	// largeHead is the first chunk of a large upload. It is above the default of blobsync.Config.LargeLayer, so other
	// nodes begin to follow. largeSize is the whole.
	largeHead, largeSize = 65 << 20, 72 << 20
	// maxLargeImages is how many large uploads a run finishes. It cancels later ones, so that the disks don't fill.
	maxLargeImages = 6
	largeRepo      = "chaos/large"
)

// largeUpload is an upload that its client continues after a failure.
type largeUpload struct {
	origin   *node
	location string
	data     []byte
	blob     blob
}

// breakLargeUpload kills the origin or a follower of a large upload, while or just before the last chunk arrives. The
// origin starts again at once, and a follower only after the push. The client must be able to finish the upload and
// push its image. Some clients cancel the upload instead.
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
	end := u.cancel
	if !cancels {
		end = u.finish
		_ = end() // the kill may break it
	}
	err = <-killed
	deadline := time.Now().Add(2 * readyTimeout)
	failed := w.retry(deadline, end)
	if failed == nil && !cancels {
		w.largeImages++
		failed = w.retry(deadline, func() error { return w.putLarge(u) })
	}
	if failed != nil {
		w.violate("a large upload to %s fails after %s was killed: %v", u.origin.Name, victim.Name, failed)
	}
	return errors.Join(err, victim.Start())
}

// beginLarge sends the first chunk, and returns a node that follows the upload.
func (w *workload) beginLarge(u *largeUpload) (follower *node, err error) {
	var old []string
	for _, x := range w.cluster.nodes {
		old = append(old, x.followed()...)
	}
	a := u.origin.do(requestTimeout, http.MethodPost, "/v2/"+largeRepo+"/blobs/uploads/", nil)
	if a.hasStatus(http.StatusAccepted) {
		u.location = a.header.Get("Location")
		a = u.origin.do(pushTimeout, http.MethodPatch, u.location, u.data[:largeHead])
	}
	if !a.hasStatus(http.StatusAccepted) {
		return nil, fmt.Errorf("upload to %s: %s", u.origin.Name, a)
	}
	isNew := func(file string) bool { return !slices.Contains(old, file) }
	err = w.retry(time.Now().Add(readyTimeout), func() error {
		for _, follower = range w.some(len(w.cluster.nodes)) {
			if slices.ContainsFunc(follower.followed(), isNew) {
				return nil
			}
		}
		return errors.New("no follower")
	})
	if err != nil {
		w.violate("no node follows a large upload to %s", u.origin.Name)
	}
	return follower, err
}

// finish sends the bytes that the origin lacks, and commits the upload. It does nothing if the blob is there.
func (u *largeUpload) finish() error {
	x, d := u.origin, u.blob.digest.String()
	if x.do(requestTimeout, http.MethodHead, "/v2/"+largeRepo+"/blobs/"+d, nil).hasStatus(http.StatusOK) {
		return nil
	}
	a := x.do(requestTimeout, http.MethodGet, u.location, nil)
	if a.hasStatus(http.StatusNotFound) && x.hasFile(u.blob.digest) { // the origin died between the commit and the link
		a = upload(func() *node { return x }, largeRepo, u.blob)
	} else if a.hasStatus(http.StatusNoContent) {
		last, err := strconv.Atoi(strings.TrimPrefix(a.header.Get("Range"), "0-"))
		if err != nil || last < largeHead-1 || last >= largeSize {
			return fmt.Errorf("%d bytes were accepted, and the upload has %q", largeHead, a.header.Get("Range"))
		}
		a = x.do(pushTimeout, http.MethodPut, u.location+"?digest="+d, u.data[last+1:])
	}
	if !a.hasStatus(http.StatusCreated) {
		return fmt.Errorf("finish the upload: %s", a)
	}
	return nil
}

func (u *largeUpload) cancel() error {
	a := u.origin.do(requestTimeout, http.MethodDelete, u.location, nil)
	if !a.hasStatus(http.StatusNoContent) && !a.hasStatus(http.StatusNotFound) {
		return fmt.Errorf("cancel the upload: %s", a)
	}
	return nil
}

// putLarge pushes an image with the upload's blob as its layer.
func (w *workload) putLarge(u *largeUpload) error {
	img := &trackedImage{repo: largeRepo, blobs: []blob{w.randomBlob(), u.blob}, acknowledged: true}
	body := manifestOf("", img.blobs...)
	img.digest = digest.FromBytes(body)
	a := upload(func() *node { return u.origin }, largeRepo, img.blobs[0])
	if a.hasStatus(http.StatusCreated) {
		a = u.origin.putManifest(largeRepo, fmt.Sprint("l", u.blob.seed), body)
	}
	if !a.hasStatus(http.StatusCreated) {
		return fmt.Errorf("push the image: %s", a)
	}
	w.keep(img)
	return nil
}
