package simulation

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/test/kit/harness"
)

// pushThroughLoadBalancer sends each request of a push to a random node. The image must then be available at once, even
// from a node that lags behind.
func pushThroughLoadBalancer(s *simulation) bool {
	leader, lagging := s.leader(), s.anyFollower()
	s.notef("%s lags behind", lagging)
	s.cluster.Net.Delay(leader.Name, lagging.Name, 150*time.Millisecond)

	tailedBefore := s.tailedBytes()
	large := harness.NewImage(s.newName("team/spread"), "latest", 2*tailedSize)
	for d, blob := range large.Blobs {
		s.uploadInChunks(large.Repo, d, blob)
	}
	s.must("push through several nodes", s.pushWith(lagging, large, lagging.patient.PushManifests))
	if s.tailedBytes() > tailedBefore {
		s.recordCoverage(uploadTailed)
	}

	for _, x := range s.nodes {
		s.must("resume a download", s.pullRange(x, large))
		s.must("pull right after a push", x.patient.Pull(large))
	}

	// Only the first request after a push finds the node behind, so each kind of request gets its own push.
	for _, path := range []func(image) string{tagPath, digestPath, layerPath} {
		img := newImage(s.newName("team/spread"), "latest")
		s.must("push", s.pushWith(leader, img, leader.patient.Push))
		s.must("pull right after a push", errorOf(get(lagging.patient, path(img))))
	}
	return true
}

// tailedBytes returns how many bytes the nodes have replicated from uploads that were still in progress.
func (s *simulation) tailedBytes() int64 {
	var total int64
	for _, x := range s.nodes {
		total += x.Blobs().Stats().Tailed.Bytes
	}
	return total
}

// uploadInChunks uploads a blob in two halves, and asks for the progress in between.
func (s *simulation) uploadInChunks(repo string, d digest.Digest, blob []byte) {
	send := func(status int, method, path string, body []byte, header ...string) http.Header {
		_, response, err := s.anyNode().patient.Want(status, method, path, body, header...)
		s.must("continue an upload through any node", err)
		return response.Header
	}

	half := len(blob) / 2
	sent := fmt.Sprint("0-", half-1)
	location := send(http.StatusAccepted, http.MethodPost, uploadPath(repo), nil).Get("Location")
	location = send(http.StatusAccepted, http.MethodPatch, location, blob[:half], "Content-Range", sent).Get("Location")
	s.sleep(time.Second)

	// A chunk that is sent again must not be appended again.
	send(http.StatusRequestedRangeNotSatisfiable, http.MethodPatch, location, blob[:half], "Content-Range", sent)
	if stored := send(http.StatusNoContent, http.MethodGet, location, nil).Get("Range"); stored != sent {
		s.failf("an upload has the bytes %s instead of %s", stored, sent)
	}

	send(http.StatusCreated, http.MethodPut, location+"?digest="+d.String(), blob[half:])
}

// pullRange downloads all but the beginning of an image's layer. Wrong bytes are a violation.
func (s *simulation) pullRange(via *node, img image) error {
	got, _, err := via.patient.Want(http.StatusPartialContent, http.MethodGet, layerPath(img), nil, "Range", "bytes=100-")
	if err == nil && !bytes.Equal(got, img.Blobs[layerOf(img)][100:]) {
		s.failf("%s served wrong bytes for a range of %s, want the pushed content", via, layerPath(img))
	}
	return err
}

// stopDuringUpload shuts a node down in the middle of a request, as a rolling upgrade does. The request must finish,
// and the client must be able to complete its upload after the restart.
func stopDuringUpload(s *simulation) bool {
	x, img := s.anyStorageNode(), newImage(s.newName("team/interrupted"), "latest")
	layer := img.Blobs[layerOf(img)]
	location := s.startUpload(x, img.Repo)

	body, sender := io.Pipe()
	var requests sync.WaitGroup
	requests.Go(func() {
		s.sleep(3 * time.Second)
		_ = sender.CloseWithError(errorOf(sender.Write(layer)))
	})
	requests.Go(func() {
		response, _, err := x.patient.Send(s.t.Context(), http.MethodPatch, location, body)
		if err != nil || response.StatusCode != http.StatusAccepted {
			s.failf("an upload request failed during the graceful stop of %s, want status 202; error: %v", x, err)
		}
	})

	s.sleep(time.Second)
	s.stop(x)
	requests.Wait()
	s.heal()

	location += "?digest=" + layerOf(img).String()
	_, _, err := s.anyNode().patient.Want(http.StatusCreated, http.MethodPut, location, nil)
	s.must("finish an upload after a restart", err)
	return true
}

// startUpload starts an upload on a node, and returns its location.
func (s *simulation) startUpload(x *node, repo string) string {
	_, response, err := x.patient.Want(http.StatusAccepted, http.MethodPost, uploadPath(repo), nil)
	s.must("start an upload", err)
	return response.Header.Get("Location")
}

// crashDuringPush kills a node that has acknowledged some blobs of an image, and has an open upload for the layer. The
// client must be able to finish its push through another node, without sending an acknowledged blob again.
func crashDuringPush(s *simulation) bool {
	x, img := s.anyStorageNode(), newImage(s.newName("team/outlived"), "latest")
	if !s.toleratesFailure() || x.Blobs().Layout().Quorum() == 1 {
		return false
	}

	location := s.startUpload(x, img.Repo) + "?digest=" + layerOf(img).String()
	for d, blob := range img.Blobs {
		if d != layerOf(img) {
			s.must("upload a blob", x.patient.PushBlob(img.Repo, d, blob))
		}
	}
	s.crash(x)

	via := pick(s, without(s.nodes, x))
	_, _, err := via.patient.Want(http.StatusCreated, http.MethodPut, location, img.Blobs[layerOf(img)])
	s.must("send a whole layer to the upload of a dead node", err)
	s.must("finish a push after a crash", s.pushWith(via, img, via.patient.PushManifests))
	return true
}

// sendBadInput pushes content that is incomplete or doesn't match its digest, and lets the hub serve such content.
func sendBadInput(s *simulation) bool {
	via, repo := s.anyNode(), s.newName("team/bad")
	good := s.mustPush(newImage(repo, "latest"))
	refuse := func(what string, err error) {
		if err == nil {
			s.failf("%s accepted %s, want a refusal", via, what)
		}
	}

	absent := newImage(repo, good.Tag)
	junk := make([]byte, smallLayer)
	refuse("a blob with the wrong digest", via.registry.PushBlob(repo, layerOf(absent), junk))
	refuse("other bytes for a known digest", via.registry.PushBlob(repo+"-copy", layerOf(good), junk))
	refuse("a manifest without its blobs", via.registry.PushManifests(absent))
	refuse("a manifest with another repository's blobs", via.registry.PushManifests(inRepo(s.repo, good)))

	misnamed := good
	misnamed.Tag = absent.Digest.String()
	refuse("a manifest with the wrong digest", via.registry.PushManifests(misnamed))

	truncated := good
	truncated.Manifest = good.Manifest[:len(good.Manifest)/2]
	refuse("half a manifest", via.registry.PushManifests(truncated))

	sparse := harness.NewMultiPlatformImage(repo, good.Tag)
	sparse.Platforms = map[digest.Digest][]byte{good.Digest: good.Manifest}
	refuse("an index without its platforms", via.registry.PushManifests(sparse))

	forged := newImage(s.newName("hub/forged"), "latest")
	forged.Blobs[layerOf(forged)] = junk
	s.hub.publish(forged)
	refuse("a layer that its upstream has forged", via.registry.Pull(forged))

	wantAdminCallRefused(s, client.SetReplication, client.ReplicationRequest{Replicas: new(2), WriteQuorum: new(3)},
		"is invalid")
	wantAdminCallRefused(s, client.SetPolicy, client.Policy{Pattern: repo, Undo: "soon"}, "is invalid")
	wantAdminCallRefused(s, client.SetPolicy, client.Policy{Pattern: repo, Signers: []string{"nobody"}}, "is invalid")

	s.must("pull after bad input", via.patient.Pull(good))
	return true
}

// checkListings reads the catalog and some lists of tags in small pages, and compares them with the model.
func (s *simulation) checkListings() {
	via := s.anyNode()

	catalog := s.list(via.registry, "/v2/_catalog", 4)
	for _, img := range s.tags.definitelyTagged("") {
		if !slices.Contains(catalog, img.Repo) {
			s.failf("the catalog of %s lacks %s, although that repository has a tag", via, img.Repo)
		}
	}

	for _, repo := range []string{"base", s.repo} {
		var want []string
		for _, img := range s.tags.definitelyTagged(repo + ":") {
			want = append(want, img.Tag)
		}
		if len(want) == 0 {
			continue
		}

		if got := s.list(via.registry, "/v2/"+repo+"/tags/list", 2); !slices.Equal(got, want) {
			s.failf("%s lists the tags %v in %s instead of %v", via, got, repo, want)
		}

		page, err := query(via, client.ListTags, client.TagsRequest{Repository: repo})
		if err == nil && len(page.Tags) != len(want) {
			s.failf("the admin API of %s lists %+v in %s instead of %v", via, page.Tags, repo, want)
		}
	}
}

// list returns the tags or repositories on all pages of a listing.
func (s *simulation) list(caller *harness.Client, path string, pageSize int) []string {
	var names []string

	for next := fmt.Sprint(path, "?n=", pageSize); next != "" && !s.t.Failed(); {
		var page struct{ Tags, Repositories []string }
		s.require(retryTimeout, "a listing fails in a healthy cluster", func() error {
			body, response, err := caller.Want(http.StatusOK, http.MethodGet, next, nil)
			if err != nil {
				return err
			}

			next, _, _ = strings.Cut(strings.TrimPrefix(response.Header.Get("Link"), "<"), ">")
			return json.Unmarshal(body, &page)
		})

		entries := slices.Concat(page.Tags, page.Repositories)
		repeats := len(entries) > 0 && slices.Contains(names, entries[0])
		if repeats || len(entries) > pageSize {
			s.failf("%s returns the page %v after %v, with a page size of %d, want no repeats and no oversized page",
				path, entries, names, pageSize)
		}
		names = append(names, entries...)
	}
	return names
}
