package main

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
)

const receiverAddress = "10.99.0.1:5101"

// receiver is the endpoint of a webhook that subscribes to all events. It reconstructs the registry's tags from the
// events, and occasionally rejects a delivery to make Pier retry.
type receiver struct {
	w    *workload
	stop func()

	mu sync.Mutex
	// last is the sequence number of the newest event.
	last uint64
	// tags maps "REPOSITORY:TAG" to the digest that the tag has according to the events.
	tags map[string]digest.Digest
	// pushed holds every digest that has appeared in an event.
	pushed map[digest.Digest]bool
	// repeated counts the duplicate deliveries.
	repeated int
}

// startReceiver starts the endpoint, and adds its webhook to the cluster. The cluster must not have any tags yet.
func startReceiver(w *workload) (*receiver, error) {
	listener, err := net.Listen("tcp", receiverAddress)
	if err != nil {
		return nil, err
	}

	r := &receiver{w: w, tags: map[string]digest.Digest{}, pushed: map[digest.Digest]bool{}}
	server := &http.Server{Handler: r}
	go func() { _ = server.Serve(listener) }()
	r.stop = func() { _ = server.Close() }

	_, err = w.pick().pier("webhook", "add", "all", "http://"+receiverAddress, "--type", "all", "--registry", "chaos")
	if err != nil {
		r.stop()
		return nil, err
	}
	return r, nil
}

// ServeHTTP applies one event. Events may be repeated, but must otherwise arrive in order and without gaps.
func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var event struct {
		Subject string
		Data    struct {
			Sequence         uint64
			Digest, Previous digest.Digest
		}
	}
	err := json.NewDecoder(req.Body).Decode(&event)
	simulateFailure := rand.IntN(500) == 0
	if err != nil || simulateFailure {
		w.WriteHeader(http.StatusBadGateway)
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	tag, change := event.Subject, event.Data
	if change.Sequence <= r.last {
		r.repeated++
		return
	}
	if change.Sequence != r.last+1 || change.Previous != r.tags[tag] {
		r.w.violate("unexpected event %+v: the last event was number %d, and the tag was at %q", event, r.last, r.tags[tag])
	}

	r.last = change.Sequence
	r.pushed[change.Digest] = true
	if change.Digest == "" {
		delete(r.tags, tag)
	} else {
		r.tags[tag] = change.Digest
	}
}

// check verifies that the events add up to exactly the registry's tags, and that every acknowledged push has an event.
// No clients may be running.
func (r *receiver) check() {
	if !r.awaitSameTags() {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	for _, img := range r.w.images {
		if img.acknowledged && !r.pushed[img.digest] {
			r.w.violate("no webhook event arrived for the acknowledged push of %s to %s:%s", img.digest, img.repo, img.tag)
		}
	}
	report("%d events reproduce all %d tags; %d deliveries were duplicates", r.last, len(r.tags), r.repeated)
}

// awaitSameTags waits until the reconstructed tags equal the registry's. After convergeTimeout, it records a violation
// and returns false.
func (r *receiver) awaitSameTags() bool {
	began := time.Now()
	for r.w.cluster.ctx.Err() == nil {
		tags, complete := r.registryTags()

		r.mu.Lock()
		equal := maps.Equal(tags, r.tags)
		reconstructed := len(r.tags)
		r.mu.Unlock()
		if complete && equal {
			break
		}

		r.w.cluster.pause(500 * time.Millisecond)
		if time.Since(began) > convergeTimeout {
			r.w.violate("the %d tags from webhook events differ from the registry's %d tags", reconstructed, len(tags))
			return false
		}
	}

	return true
}

// registryTags reads the tags of all repositories from a random node. complete is false if a request fails, or if the
// webhook still has events to deliver.
func (r *receiver) registryTags() (tags map[string]digest.Digest, complete bool) {
	x := r.w.pick()
	webhooks, err := x.pier("webhook", "ls", "-o", "json")
	if err != nil || !strings.Contains(webhooks, `"waiting": 0`) {
		return nil, false
	}

	var catalog struct{ Repositories []string }
	if !x.getJSON("/v2/_catalog", &catalog) {
		return nil, false
	}

	tags = map[string]digest.Digest{}
	for _, repo := range catalog.Repositories {
		var page struct {
			Tags []struct {
				Name   string
				Digest digest.Digest
			}
		}
		if !x.getJSON("/api/v1/tags?repository="+repo, &page) {
			return tags, false
		}

		for _, tag := range page.Tags {
			tags[repo+":"+tag.Name] = tag.Digest
		}
	}
	return tags, true
}

// getJSON decodes the response to a GET request into value, and reports whether that succeeded.
func (x *node) getJSON(path string, value any) bool {
	resp := x.do(requestTimeout, http.MethodGet, path, nil)
	if !resp.hasStatus(200) {
		return false
	}
	return json.Unmarshal(resp.body, value) == nil
}
