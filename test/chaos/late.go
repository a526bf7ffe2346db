package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/oci"
	"pier/test/kit/ociclient"
	"pier/test/kit/tagmodel"
)

// This file has clients that abandon a request during a fault, repeat it elsewhere, and go on to a newer change. Their
// tags and grants have ordinary histories, whose check allows an abandoned request to take effect only within
// tagmodel.Window.

const (
	// These are the names of the faults.
	abandonedInPause = "abandon requests during a pause"
	abandonedInCut   = "abandon requests during a cut"

	lateRepo = "chaos/late"
	// granted is the value of a grant in its history.
	granted = "granted"
	// lateClients is how many clients of each kind abandon a request during one fault.
	lateClients = 3
)

// lateChange is a request that changes a tag or a grant.
type lateChange struct {
	in                        tagmodel.Input
	method, path, contentType string
	body                      []byte
}

// lateClient abandons one change, and makes a newer one.
type lateClient struct {
	history          *history
	abandoned, newer lateChange
	// http has a connection to the faulty node that is older than the fault.
	http *http.Client
}

// addAdministrator turns access control on, which changes of grants need. All clients then log in as one robot.
func (w *workload) addAdministrator() error {
	first := w.cluster.nodes[0]
	_, userErr := first.PierWithInput(w.cluster.ctx, "a test password", "user", "add", "root", "--password-stdin")
	secret, robotErr := first.pier("robot", "add", robotName, "--grant", "admin:**")

	w.cluster.credentials = ociclient.Basic(robotName, strings.TrimSpace(secret))
	return errors.Join(userErr, robotErr)
}

func abandonDuringPause(w *workload) error {
	return w.abandonDuring((*node).freeze, (*node).thaw)
}

func abandonDuringCut(w *workload) error {
	return w.abandonDuring(w.cluster.unplug, func(*node) error { return w.cluster.heal() })
}

// abandonDuring runs late clients against a node, between the two steps of a fault.
func (w *workload) abandonDuring(begin, end func(*node) error) error {
	nodes := w.some(2)
	victim, other := nodes[0], nodes[1]

	clients, err := w.prepareLateClients(victim, other)
	if err != nil {
		return err
	}

	beginErr := begin(victim)
	clientErr := each(clients, func(c *lateClient) error { return w.abandonAndGoOn(c, victim, other) })

	// These reads pin down the values from after the window.
	w.cluster.pause(tagmodel.Window)
	for _, c := range clients {
		w.read(other, c.history)
	}

	w.wait(0, 3*time.Second)
	endErr := end(victim)

	// TCP repeats a request after about twice the time for which it has been lost. The round's check reads the results.
	w.cluster.pause(5 * time.Second)
	return errors.Join(beginErr, clientErr, endErr)
}

// prepareLateClients returns clients that push a tag, delete a tag, add a grant and revoke a grant.
func (w *workload) prepareLateClients(victim, other *node) ([]*lateClient, error) {
	config := w.randomBlob()
	if resp := other.upload(lateRepo, config); !resp.hasStatus(201) {
		return nil, fmt.Errorf("upload to %s: %s", other.Name, resp)
	}

	var clients []*lateClient
	for range lateClients {
		pushed, deleted := w.newLateHistory(false), w.newLateHistory(false)
		added, revoked := w.newLateHistory(true), w.newLateHistory(true)

		clients = append(clients,
			&lateClient{history: pushed, abandoned: w.latePush(pushed, config), newer: w.latePush(pushed, config)},
			&lateClient{history: deleted, abandoned: lateDeletion(deleted), newer: w.latePush(deleted, config)},
			&lateClient{history: added, abandoned: lateGrant(added, true), newer: lateGrant(added, false)},
			&lateClient{history: revoked, abandoned: lateGrant(revoked, false), newer: lateGrant(revoked, true)},
		)
	}

	for _, c := range clients {
		c.http = &http.Client{Transport: &http.Transport{DialContext: new(net.Dialer).DialContext}}
		registry := ociclient.Client{HTTP: c.http}

		ctx, cancel := context.WithTimeout(w.cluster.ctx, requestTimeout)
		_, _, err := registry.Send(ctx, http.MethodGet, victim.URL+"/healthz", http.NoBody)
		cancel()
		if err != nil {
			return nil, err
		}
	}

	return clients, nil
}

// newLateHistory returns the history of a new tag or grant, which the checks at the end of each round include.
func (w *workload) newLateHistory(isGrant bool) *history {
	h := &history{repo: lateRepo, tag: fmt.Sprint("t", w.seed.Add(1)), isGrant: isGrant}

	w.mu.Lock()
	defer w.mu.Unlock()

	w.histories[h.repo+":"+h.tag] = h
	return h
}

func (w *workload) latePush(h *history, config blob) lateChange {
	manifest := w.uniqueManifest(config)
	in := tagmodel.Input{Kind: tagmodel.Push, Value: digest.FromBytes(manifest).String()}
	return lateChange{in, http.MethodPut, "/v2/" + h.repo + "/manifests/" + h.tag, oci.TypeOCIManifest, manifest}
}

func lateDeletion(h *history) lateChange {
	path := "/v2/" + h.repo + "/manifests/" + h.tag
	return lateChange{in: tagmodel.Input{Kind: tagmodel.Delete}, method: http.MethodDelete, path: path}
}

// grantOf returns the grant whose changes a history records.
func grantOf(h *history) client.Grant {
	return client.Grant{Subject: "authenticated", Right: "pull", Pattern: h.repo + "/" + h.tag}
}

// lateGrant returns the request that adds a history's grant, or else revokes it.
func lateGrant(h *history, adds bool) lateChange {
	body, _ := json.Marshal(grantOf(h)) // A grant has only strings.

	if adds {
		in := tagmodel.Input{Kind: tagmodel.Push, Value: granted}
		return lateChange{in, http.MethodPost, client.Prefix + client.AddGrant.Path, "application/json", body}
	}

	in := tagmodel.Input{Kind: tagmodel.Delete}
	return lateChange{in, http.MethodPost, client.Prefix + client.RevokeGrant.Path, "application/json", body}
}

// abandonAndGoOn sends a client's first change to the victim, gives up, and makes both changes through the other node.
func (w *workload) abandonAndGoOn(c *lateClient, victim, other *node) error {
	defer c.http.CloseIdleConnections()

	patience := 100*time.Millisecond + rand.N(time.Second)
	w.send(c.history, c.abandoned, c.http, victim, patience)

	for _, change := range []lateChange{c.abandoned, c.newer} {
		deadline := time.Now().Add(readyTimeout)
		for !w.send(c.history, change, w.cluster.client, other, requestTimeout) {
			if !w.before(deadline) {
				return fmt.Errorf("%s doesn't accept %s %s", other.Name, change.method, change.path)
			}
			w.cluster.pause(time.Second)
		}
	}

	w.abandoned.Add(1)
	return nil
}

// send makes one attempt at a change, adds it to the history, and reports whether it got a definite response.
func (w *workload) send(h *history, change lateChange, over *http.Client, x *node, timeout time.Duration) bool {
	op := h.begin(w.now(), change.in.Kind, change.in.Value)
	resp := x.doOver(over, timeout, change.method, change.path, change.body, "Content-Type", change.contentType)
	w.record("late client", resp)

	switch {
	case resp.err == nil && resp.code < 300:
		h.end(op, w.now(), "was there")
		return true
	case resp.hasStatus(404) && change.in.Kind == tagmodel.Delete:
		h.end(op, w.now(), "")
		return true
	case resp.indeterminate():
		h.endIndeterminate(op, w.now())
	default:
		h.discard(op)
	}

	return false
}

// read is like readTag, but also works for the history of a grant.
func (w *workload) read(x *node, h *history) bool {
	if !h.isGrant {
		return w.readTag(x, h)
	}

	op := h.begin(w.now(), tagmodel.Read, "")

	// The admin API lists the node's own state, which is current once the node has resolved a tag.
	caughtUp := x.getManifest(requestTimeout, lateRepo, "none")
	listed := x.do(requestTimeout, http.MethodGet, client.Prefix+client.ListAccess.Path, nil)

	var access client.Access
	if !caughtUp.hasStatus(404) || !listed.hasStatus(200) || json.Unmarshal(listed.body, &access) != nil {
		h.discard(op)
		return false
	}

	value := ""
	if slices.Contains(access.Grants, grantOf(h)) {
		value = granted
	}
	h.end(op, w.now(), value)
	return true
}

// checkAbandoned checks that the late clients have really run, if their faults were injected.
func (w *workload) checkAbandoned(injected map[string]int) {
	report("%d clients have abandoned a request, repeated it elsewhere and gone on", w.abandoned.Load())

	if faults := injected[abandonedInPause] + injected[abandonedInCut]; faults > 0 && w.abandoned.Load() == 0 {
		w.violate("no client went on after abandoning a request, during %d faults that are meant for that", faults)
	}
}
