package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	"pier/test/kit/ports"
)

// webhooks is the number of webhooks that are notified of each push.
const webhooks = 10

// runWebhooks compares a build that has webhooks configured with an earlier build that has none, and then measures how
// long the delivery of a push event takes. The receiver competes with the servers for CPU time.
func runWebhooks(ctx context.Context, all []program, dir string, rounds, divisor int) error {
	var claim ports.Claim
	defer claim.Release()

	var servers []*server
	for _, p := range all {
		s, err := start(ctx, p, dir, &claim)
		if err != nil {
			return err
		}
		servers = append(servers, s)
	}
	pier := servers[0]

	events := &receiver{arrived: map[string]time.Time{}}
	endpoint := httptest.NewServer(events)
	defer endpoint.Close()

	for i := range webhooks {
		_, err := pier.command(ctx, "", "webhook", "add", fmt.Sprint("w", i), endpoint.URL, "--registry", "bench")
		if err != nil {
			return err
		}
	}

	// Layers cause no events, so leave out the work that transfers only layers.
	onlyLayers := func(w work) bool { return strings.Contains(w.name, "MiB") }
	newRound := func() []work { return slices.DeleteFunc(newWork(divisor, false), onlyLayers) }

	var results table
	if err := results.compare(servers, rounds, newRound); err != nil {
		return err
	}
	results.print(names(servers)...)

	acknowledged, err := pushTags(repository{pier, "bench/delay"}, 500/divisor)
	if err != nil {
		return err
	}

	// Once the server is idle, it has delivered all events.
	if _, err := pier.settledCPU(); err != nil {
		return err
	}
	return events.printDelays(acknowledged)
}

// pushTags pushes count tags at varying intervals, and returns the time at which each push was acknowledged.
func pushTags(repo repository, count int) (map[string]time.Time, error) {
	config := newConfig("delay")
	if err := repo.push(config); err != nil {
		return nil, err
	}

	acknowledged := map[string]time.Time{}
	for i := range count {
		tag := fmt.Sprint("delay", i)
		if err := repo.pushManifest(tag, newManifest(tag, []blob{config})); err != nil {
			return nil, err
		}

		acknowledged[tag] = time.Now()
		<-time.After(time.Duration(i%20) * time.Millisecond)
	}

	return acknowledged, nil
}

// receiver is the endpoint of all webhooks. It records when the latest event for each tag arrived.
type receiver struct {
	mu      sync.Mutex
	arrived map[string]time.Time
}

func (r *receiver) ServeHTTP(_ http.ResponseWriter, req *http.Request) {
	var event struct{ Data struct{ Tag string } }
	_ = json.NewDecoder(req.Body).Decode(&event) // If this fails, printDelays reports the tag as missing.

	r.mu.Lock()
	defer r.mu.Unlock()
	r.arrived[event.Data.Tag] = time.Now()
}

func (r *receiver) printDelays(acknowledged map[string]time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	var delays []time.Duration
	for tag, pushed := range acknowledged {
		arrived, ok := r.arrived[tag]
		if !ok {
			return fmt.Errorf("no webhook event arrived for the push of tag %s", tag)
		}
		delays = append(delays, arrived.Sub(pushed).Round(time.Millisecond))
	}

	slices.Sort(delays)
	fmt.Printf("\nFrom a push's response to the last of its %d deliveries: median %s, p99 %s.\n",
		webhooks, delays[len(delays)/2], delays[len(delays)*99/100])
	return nil
}
