package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
)

const (
	// retryLayer is the size in bytes of each image's only layer.
	retryLayer = 200_000
	retryRow   = "%-10s %-4s %-14s %-10s %-23s %s\n"
)

// persistence says which of the matching requests meet a fault.
type persistence string

const (
	always persistence = "always"
	once   persistence = "once"
	// oneUpload fails all requests to the first upload's URL, so that only a new upload can succeed.
	oneUpload persistence = "one upload"
)

// retryCase is one push or pull in which one kind of request meets one fault. Without a request, nothing fails.
type retryCase struct {
	direction   direction
	request     requestKind
	persistence persistence
	fault       httpFault
}

// retryCases returns the cases for one kind of request.
func retryCases(d direction, request requestKind) []retryCase {
	faults := slices.Concat(connectionFaults(), statusFaults())
	persistences := []persistence{always}

	switch request {
	case patchLayer, putLayer:
		faults = append(faults, uploadFaults()...)
		persistences = append(persistences, oneUpload, once)
	case putConfig:
		faults = append(faults, uploadFaults()...)
	case patchConfig, headConfig:
		return nil // putConfig already shows whether a client treats the configuration like a layer.
	}

	var cases []retryCase
	for _, p := range persistences {
		for _, fault := range faults {
			cases = append(cases, retryCase{d, request, p, fault})
		}
	}

	if request == getLayer {
		for _, fault := range connectionFaults() {
			fault.name += " midway"
			fault.midway = true
			cases = append(cases, retryCase{d, request, always, fault}, retryCase{d, request, once, fault})
		}
	}
	return cases
}

// retryBench measures which requests real clients repeat. Each case has its own proxy in front of the same node, so
// the clients take it for a separate registry.
type retryBench struct {
	*site
	node *node
	// starting limits the cases that haven't met their fault yet. After the fault, a client mostly sleeps.
	starting chan struct{}
	repos    atomic.Int64
}

// runRetries prints a row for each client, kind of request and fault.
func runRetries(ctx context.Context, o options) error {
	s, err := newSite(ctx, o)
	if err != nil {
		return err
	}
	defer s.close()

	c, err := s.newCluster(1)
	defer c.close(false)
	if err != nil {
		return err
	}

	for _, p := range selectPrograms(o.programs) {
		if _, err := s.addMachine(withoutQueues(p)); err != nil {
			return err
		}
	}

	b := &retryBench{site: s, node: c.nodes[0], starting: make(chan struct{}, 4)}
	fmt.Printf(retryRow, "client", "", "request", "fails", "with", "result")
	return errors.Join(each(s.machines, b.measure), ctx.Err())
}

// withoutQueues changes a program so that its concurrent transfers don't wait for each other.
func withoutQueues(p program) program {
	switch p.name {
	case "docker":
		p.daemon += " --max-concurrent-uploads 200 --max-concurrent-downloads 200"
	case "podman":
		// Podman may hold the lock of its store while it backs off, so each transfer gets its own store.
		p.push = strings.ReplaceAll(p.load+"; "+p.push, "$HOME", "$WORK")
		p.pull = strings.ReplaceAll(p.pull, "$HOME", "$WORK")
	}
	return p
}

// measure prints the rows of one client. An undisturbed push and pull show which requests the client sends.
func (b *retryBench) measure(m *machine) error {
	version, err := m.run(m.program.version)
	if err != nil {
		return err
	}
	if err := m.buildImage([]int{retryLayer}); err != nil {
		return err
	}

	var cases []retryCase
	undisturbed := map[direction]*faultProxy{}
	for _, d := range []direction{pushing, pulling} {
		proxy, err := b.try(m, retryCase{direction: d}, nil)
		if err := errors.Join(err, proxy.clientErr); err != nil {
			return fmt.Errorf("undisturbed %s with %s: %w", d, m.program.name, err)
		}

		undisturbed[d] = proxy
		for _, request := range proxy.kinds {
			cases = append(cases, retryCases(d, request)...)
		}
	}

	cases = slices.DeleteFunc(cases, func(c retryCase) bool {
		return !matchesFilter(string(c.request)+" "+c.fault.name, b.options.faults)
	})

	rows := make([]string, len(cases))
	err = each(cases, func(c retryCase) error {
		proxy, err := b.try(m, c, undisturbed[pushing])
		rows[slices.Index(cases, c)] = fmt.Sprintf(retryRow,
			m.program.name, c.direction, c.request, c.persistence, c.fault.name, proxy.summary())
		return err
	})

	heading := m.program.name + ": " + strings.TrimSpace(version)
	if push := undisturbed[pushing]; slices.Contains(push.kinds, patchLayer) {
		heading += fmt.Sprint("; follows a new Location after PATCH: ", push.followedLocation)
	}
	fmt.Printf("\n%s\n%s", heading, strings.Join(rows, ""))
	return err
}

// try runs a case, and returns its proxy even after an error. earlier is the proxy of the client's undisturbed push.
func (b *retryBench) try(m *machine, c retryCase, earlier *faultProxy) (*faultProxy, error) {
	b.starting <- struct{}{}
	started := sync.OnceFunc(func() { <-b.starting })
	defer started()

	proxy := &faultProxy{node: b.node, repo: fmt.Sprint("retries/", b.repos.Add(1)), onFault: started}
	if earlier != nil {
		proxy.config = earlier.config
	}

	registry, stop, err := proxy.listen(b.certificate)
	if err != nil {
		return proxy, err
	}
	defer stop()

	reference := registry + "/" + proxy.repo + ":1"
	switch {
	case c.direction == pulling:
		err = b.store(reference, []int{retryLayer})
	case c.request == postUpload:
		// A POST doesn't say which blob will follow, so leave only the layer to upload.
		err = b.mount(earlier.config, earlier.repo, proxy.repo)
	}
	if err != nil {
		return proxy, err
	}

	proxy.arm(c)
	proxy.clientErr = m.transfer(c.direction, reference)
	return proxy, nil
}

func (b *retryBench) mount(blob digest.Digest, from, to string) error {
	path := fmt.Sprintf("/v2/%s/blobs/uploads/?mount=%s&from=%s", to, blob, from)
	resp := b.node.do(pushTimeout, http.MethodPost, path, nil,
		"Authorization", "Basic "+b.basicCredentials(), "X-Forwarded-Proto", "https")
	if !resp.hasStatus(http.StatusCreated) {
		return fmt.Errorf("mount a blob in %s: %s", to, resp)
	}
	return nil
}
