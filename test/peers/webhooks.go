package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	"pier/test/kit/ports"
)

// webhooks is how many webhooks get each push.
const webhooks = 10

// runWebhooks compares a build that has webhooks with an old one that has none, and then measures how soon a push is
// delivered. The receiver shares the processors with the servers.
func runWebhooks(ctx context.Context, all []program, dir string, rounds, share int) error {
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
	var mu sync.Mutex
	arrived := map[string]time.Time{} // by tag: the last of its deliveries
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e struct{ Data struct{ Tag string } }
		_ = json.NewDecoder(r.Body).Decode(&e) // a tag that doesn't arrive is an error below
		mu.Lock()
		defer mu.Unlock()
		arrived[e.Data.Tag] = time.Now()
	}))
	defer receiver.Close()
	for i := range webhooks {
		_, err := servers[0].command(ctx, "", "webhook", "add", fmt.Sprint("w", i), receiver.URL, "--registry", "bench")
		if err != nil {
			return err
		}
	}
	rows, err := compare(nil, servers, rounds, func() []work {
		return slices.DeleteFunc(newWork(share, false), func(w work) bool { return strings.Contains(w.name, "MiB") })
	})
	if err != nil {
		return err
	}
	printTable(servers, rows)

	r, answered := repository{servers[0], "bench/delay"}, map[string]time.Time{}
	config := newConfig("delay")
	err = r.push(config)
	for i := 0; i < 500/share && err == nil; i++ {
		tag := fmt.Sprint("delay", i)
		err = r.pushManifest(tag, newManifest(tag, []blob{config}))
		answered[tag] = time.Now()
		<-time.After(time.Duration(i%20) * time.Millisecond)
	}
	if _, settleErr := r.settledCPU(); err != nil || settleErr != nil {
		return errors.Join(err, settleErr)
	}
	mu.Lock()
	defer mu.Unlock()
	return printDelays(answered, arrived)
}

func printDelays(answered, arrived map[string]time.Time) error {
	var delays []time.Duration
	for tag, at := range answered {
		if arrived[tag].IsZero() {
			return fmt.Errorf("the push of %s wasn't delivered", tag)
		}
		delays = append(delays, arrived[tag].Sub(at).Round(time.Millisecond))
	}
	slices.Sort(delays)
	fmt.Printf("\nFrom a push's answer to the last of its %d deliveries: median %s, p99 %s.\n",
		webhooks, delays[len(delays)/2], delays[len(delays)*99/100])
	return nil
}
