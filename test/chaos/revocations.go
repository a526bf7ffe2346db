package main

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/test/kit/ociclient"
)

// This file takes access away while one node can't learn of that. No request that begins after the command has returned
// may still get the access, on any node.

const revokedRepo = "chaos/revoked"

// revocation is one way to take away the access to an image, together with a client that has that access.
type revocation struct {
	command     []string
	credentials string
	image       digest.Digest
}

func revokeDuringCut(w *workload) error {
	heal := func(*node) error { return w.cluster.heal() }
	return w.revokeDuring(w.cluster.isolate, func(*node) error { return nil }, heal)
}

// revokeDuringPause lets the node continue before the check, when its lease must have ended although it never ran.
func revokeDuringPause(w *workload) error {
	cutAndThaw := func(x *node) error { return errors.Join(w.cluster.isolate(x), x.thaw()) }
	return w.revokeDuring((*node).freeze, cutAndThaw, func(*node) error { return w.cluster.heal() })
}

func revokeDuringFullDisk(w *workload) error {
	return w.revokeDuring((*node).fillDisk, func(*node) error { return nil }, (*node).freeDisk)
}

// revokeDuring takes access away after begin has injected a fault into a node. It then calls beforeCheck, asks all
// nodes for the image, and calls end.
func (w *workload) revokeDuring(begin, beforeCheck, end func(*node) error) error {
	nodes := w.some(2)
	victim, other := oneOf([]*node{nodes[0], w.leader()}), nodes[1]
	if victim == other {
		other = nodes[0]
	}

	r, err := w.prepareRevocation(victim, other)
	if err != nil {
		return err
	}

	beginErr := begin(victim)
	_, revokeErr := other.pier(r.command...)
	checkErr := beforeCheck(victim)

	// A command that has failed promises nothing.
	if revokeErr == nil {
		w.checkRevoked(r)
	}
	return errors.Join(beginErr, revokeErr, checkErr, end(victim))
}

// prepareRevocation pushes an image, and waits until a new robot can pull it from the victim.
func (w *workload) prepareRevocation(victim, other *node) (revocation, error) {
	name := fmt.Sprint("guest", w.seed.Add(1))
	secret, err := other.pier("robot", "add", name, "--grant", "pull:"+revokedRepo)
	if err != nil {
		return revocation{}, err
	}

	config := w.randomBlob()
	manifest := w.uniqueManifest(config)
	if resp := other.upload(revokedRepo, config); !resp.hasStatus(201) {
		return revocation{}, fmt.Errorf("upload to %s: %s", other.Name, resp)
	}
	if resp := other.putManifest(revokedRepo, name, manifest); !resp.hasStatus(201) {
		return revocation{}, fmt.Errorf("push to %s: %s", other.Name, resp)
	}

	r := revocation{credentials: ociclient.Basic(name, strings.TrimSpace(secret)), image: digest.FromBytes(manifest)}
	r.command = oneOf([][]string{
		{"robot", "rm", name, "--yes"},
		{"access", "revoke", name, "pull", revokedRepo},
		{"image", "rm", "--purge", revokedRepo + "@" + r.image.String(), "--yes"},
	})

	for deadline := time.Now().Add(readyTimeout); !r.pull(victim).hasStatus(200); w.cluster.pause(100 * time.Millisecond) {
		if !w.before(deadline) {
			return revocation{}, fmt.Errorf("%s doesn't serve a new robot", victim.Name)
		}
	}
	return r, nil
}

// pull asks for the manifest by digest, which a node serves from its own state.
func (r revocation) pull(x *node) response {
	path := "/v2/" + revokedRepo + "/manifests/" + r.image.String()
	return x.do(model.LeaseTime, http.MethodGet, path, nil, "Authorization", r.credentials)
}

// checkRevoked records a violation for each node that still serves the image.
func (w *workload) checkRevoked(r revocation) {
	w.revocations.Add(1)

	_ = each(w.cluster.nodes, func(x *node) error {
		if r.pull(x).hasStatus(200) {
			w.violate("%s serves an image after `pier %s` has returned", x.Name, strings.Join(r.command, " "))
		}
		return nil
	})
}
