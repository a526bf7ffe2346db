package simulation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/model"
	"pier/test/kit/harness"
)

const (
	// requestTimeout is when a client gives up on one request. It is short because simulated time costs CPU time.
	requestTimeout = 8 * time.Second
	// retryTimeout is how long clients retry something that Pier has promised to work.
	retryTimeout = time.Minute

	smallLayer = 3 << 10
	// largeLayer takes seconds to copy under slowReplication.
	largeLayer = 200 << 10
)

// errUnconfirmed stands for a request whose outcome isn't known.
var errUnconfirmed = errors.New("the outcome of the request is unknown")

func newImage(repo, tag string) image { return harness.NewImage(repo, tag, smallLayer) }

// query makes an admin call through a node's control socket.
func query[In, Out any](via *node, endpoint client.Call[In, Out], request In) (Out, error) {
	// A change may have to wait for the lease of a node that is cut off. A departure may wait forever.
	timeout := requestTimeout
	isDeparture := endpoint.Path == client.DrainNode.Path || endpoint.Path == client.LeaveCluster.Path
	if !endpoint.Read && !isDeparture {
		timeout += model.LeaseTime
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	return endpoint.Do(ctx, via.Control(), request)
}

// call makes an admin call that changes something, and adds it to the report and to the model of the audit log.
func call[In, Out any](s *simulation, via *node, endpoint client.Call[In, Out], request In) error {
	what := endpoint.Path
	if endpoint.Target != nil {
		what += " " + endpoint.Target(request)
	}

	_, err := query(via, endpoint, request)
	s.notef("%s via %s: %s", what, via, outcome(err))
	if err == nil {
		expectRecord(s, endpoint, request, false)
	}
	return err
}

// mustCall makes an admin call that has to succeed at the first attempt.
func mustCall[In, Out any](s *simulation, endpoint client.Call[In, Out], request In) {
	s.must("call "+endpoint.Path, call(s, s.anyNode(), endpoint, request))
}

// wantAdminCallRefused makes an admin call that must fail.
func wantAdminCallRefused[In, Out any](s *simulation, endpoint client.Call[In, Out], request In, offense string) {
	if call(s, s.anyNode(), endpoint, request) == nil {
		s.failf("Pier accepted a call of %s that %s, want a refusal", endpoint.Path, offense)
	}
}

// wantRequestRefused sends a request that must fail.
func (s *simulation) wantRequestRefused(offense string, caller *harness.Client, method, path string, body []byte) {
	response, _, err := caller.Do(method, path, body)
	if err == nil && response.StatusCode < http.StatusBadRequest {
		s.failf("%s %s returned %s, want an error status because %s", method, path, response.Status, offense)
	}
}

// get returns the body of a response with status 200.
func get(caller *harness.Client, path string) ([]byte, error) {
	body, _, err := caller.Want(http.StatusOK, http.MethodGet, path, nil)
	return body, err
}

// errorOf drops the first result of a call.
func errorOf[T any](_ T, err error) error { return err }

func tagPath(img image) string      { return "/v2/" + img.Repo + "/manifests/" + img.Tag }
func digestPath(img image) string   { return "/v2/" + img.Repo + "/manifests/" + img.Digest.String() }
func layerPath(img image) string    { return "/v2/" + img.Repo + "/blobs/" + layerOf(img).String() }
func uploadPath(repo string) string { return "/v2/" + repo + "/blobs/uploads/" }

// layerOf returns the digest of an image's largest blob.
func layerOf(img image) digest.Digest {
	bySize := func(a, b digest.Digest) int { return len(img.Blobs[a]) - len(img.Blobs[b]) }
	return slices.MaxFunc(slices.Sorted(maps.Keys(img.Blobs)), bySize)
}

// mountLayer asks for an image's layer to be added to another repository without an upload.
func mountLayer(caller *harness.Client, img image, to string) error {
	path := uploadPath(to) + "?mount=" + layerOf(img).String() + "&from=" + img.Repo
	_, _, err := caller.Want(http.StatusCreated, http.MethodPost, path, nil)
	return err
}

// isRefusal reports whether Pier has rejected an admin call. After any other error, the call may still take effect.
func isRefusal(err error) bool {
	response, ok := errors.AsType[*client.Error](err)
	return ok && response.Status/100 == 4 && response.Status != http.StatusRequestTimeout
}

// push pushes an image once. If Pier acknowledges the push, the image must already be on enough disks.
func (s *simulation) push(via *node, img image) error { return s.pushWith(via, img, via.registry.Push) }

// pushWith is like push, but lets send make the requests.
func (s *simulation) pushWith(via *node, img image, send func(image) error) error {
	end := s.tags.attempt(img)
	err := send(img)
	end(err)
	s.notef("push %s (%.15s) via %s: %s", nameOf(img), img.Digest, via, outcome(err))
	if err != nil {
		return err
	}

	s.receiver.expect(img)
	s.checkReplicas(img, s.nodes, s.writeQuorum(), "when its push was acknowledged")
	return nil
}

// mustPush pushes an image to a healthy cluster, and returns the image.
func (s *simulation) mustPush(img image) image {
	via := s.anyNode()
	s.must("push to a healthy cluster", s.pushWith(via, img, via.patient.Push))
	return img
}

// pull pulls a tag once. A wrong response is a violation, whereas an unavailable node only causes an error.
func (s *simulation) pull(via *node, name string) error {
	began := s.tags.now()
	found, err := resolve(via, name)
	if err != nil {
		return err
	}

	img, allowed := s.tags.observe(name, found, began)
	if !allowed {
		s.failf("%s resolved %s to the stale or unknown image %.15q, want the current image or a refusal", via, name, found)
	}
	if !exists(img) {
		return nil
	}
	return s.pullByDigest(via, img)
}

// resolve returns the digest of the manifest that a node serves for a tag, or "" if the node says that there is none.
func resolve(via *node, name string) (digest.Digest, error) {
	path := "/v2/" + strings.Replace(name, ":", "/manifests/", 1)
	manifest, response, err := via.registry.Want(http.StatusOK, http.MethodGet, path, nil)

	switch {
	case response != nil && response.StatusCode == http.StatusNotFound:
		return "", nil
	case err != nil:
		return "", err
	}
	return digest.FromBytes(manifest), nil
}

// pullByDigest downloads an image, which needs only a lease. Wrong bytes are a violation.
func (s *simulation) pullByDigest(via *node, img image) error {
	contents := map[string][]byte{"manifests/" + img.Digest.String(): img.Manifest}
	for d, manifest := range img.Platforms {
		contents["manifests/"+d.String()] = manifest
	}
	for d, blob := range img.Blobs {
		contents["blobs/"+d.String()] = blob
	}

	for path, want := range contents {
		got, _, err := via.registry.Want(http.StatusOK, http.MethodGet, "/v2/"+img.Repo+"/"+path, nil)
		if err != nil {
			return fmt.Errorf("pull %s: %w", nameOf(img), err)
		}
		if !bytes.Equal(got, want) {
			s.failf("%s served wrong bytes for %s of %s, want the pushed content", via, path, nameOf(img))
		}
	}
	return nil
}
