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

// receiver is the server behind a webhook for all events. It replays them, and now and then fails.
type receiver struct {
	w    *workload
	stop func()

	mu       sync.Mutex
	last     uint64                   // the number of the newest event
	tags     map[string]digest.Digest // by REPOSITORY:TAG
	pushed   map[digest.Digest]bool
	repeated int
}

// startReceiver starts the server, and adds its webhook to a cluster that has no tags yet.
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
	}
	return r, err
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var e struct {
		Subject string
		Data    struct {
			Sequence         uint64
			Digest, Previous digest.Digest
		}
	}
	if json.NewDecoder(req.Body).Decode(&e) != nil || rand.IntN(500) == 0 {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.Data.Sequence <= r.last {
		r.repeated++
		return
	}
	if e.Data.Sequence != r.last+1 || r.tags[e.Subject] != e.Data.Previous {
		r.w.violate("the event %+v follows the event %d, with the tag at %q", e, r.last, r.tags[e.Subject])
	}
	r.last, r.tags[e.Subject], r.pushed[e.Data.Digest] = e.Data.Sequence, e.Data.Digest, true
	if e.Data.Digest == "" {
		delete(r.tags, e.Subject)
	}
}

// check runs while the clients rest. The events must give exactly the registry's tags, and name each acknowledged push.
func (r *receiver) check() {
	w, began := r.w, time.Now()
	for w.cluster.ctx.Err() == nil {
		tags, complete := r.registryTags()
		r.mu.Lock()
		equal, known := maps.Equal(tags, r.tags), len(r.tags)
		r.mu.Unlock()
		if complete && equal {
			break
		}
		if w.cluster.pause(500 * time.Millisecond); time.Since(began) > convergeTimeout {
			w.violate("the events give %d tags, which aren't the registry's %d", known, len(tags))
			return
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, img := range w.images {
		if img.acknowledged && !r.pushed[img.digest] {
			w.violate("no event names the acknowledged push of %s to %s:%s", img.digest, img.repo, img.tag)
		}
	}
	report("%d events give the %d tags; %d came twice", r.last, len(r.tags), r.repeated)
}

// registryTags returns the tags of all repositories. It reports false unless the webhook has sent all its events.
func (r *receiver) registryTags() (map[string]digest.Digest, bool) {
	x, tags := r.w.pick(), map[string]digest.Digest{}
	get := func(path string, into any) bool {
		a := x.do(requestTimeout, http.MethodGet, path, nil)
		return a.hasStatus(200) && json.Unmarshal(a.body, into) == nil
	}
	var catalog struct{ Repositories []string }
	hooks, err := x.pier("webhook", "ls", "-o", "json")
	ok := err == nil && strings.Contains(hooks, `"waiting": 0`) && get("/v2/_catalog", &catalog)
	for _, repo := range catalog.Repositories {
		var page struct {
			Tags []struct {
				Name   string
				Digest digest.Digest
			}
		}
		ok = ok && get("/api/v1/tags?repository="+repo, &page)
		for _, t := range page.Tags {
			tags[repo+":"+t.Name] = t.Digest
		}
	}
	return tags, ok
}
