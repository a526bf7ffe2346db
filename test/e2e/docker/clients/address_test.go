//go:build e2e

package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"pier/test/kit/wait"
)

// These are the three kinds of registry name in docs/guides/clients.md. Each reaches all nodes in a different way.
const (
	severalAddresses = "several.lan:5000"
	virtualAddress   = "virtual.lan:5000"
	listOfNodes      = "list.lan:5000"
)

// After a node has died, clients can still push and pull with the same registry host name, for each setup in
// docs/guides/clients.md. The node that dies is the first that the name resolves to. The test logs each client's delay.
func TestRegistryHostNameStillWorksAfterNodeLoss(t *testing.T) {
	if !inLAN(t) {
		return
	}
	must := must(t)
	startEngines(t)
	nodes := initNodes(t, severalAddresses, virtualAddress, listOfNodes)
	must(attempt("/", nil, virtualIP+" virtual.lan\n10.99.0.12 list.lan\n", "sh",
		"-c", "cat >>/etc/hosts && cp /etc/hosts /etc/hosts.before"))
	first := virtualIPHolder(t)
	setHostAddresses(t, first)
	must(attempt("/", nil, "", "pier", append([]string{
		"setup", severalAddresses, virtualAddress, listOfNodes, "--fingerprint", fingerprint(t),
	}, names()...)...))
	docker, podman, ctr := newDocker(t, newKit(t)), newPodman(t, newKit(t)), newCtr(t, newKit(t))

	configureContainerdHosts(t, first)
	try := func(when, client string, c client, name string) {
		t.Helper()
		began, failed := time.Now(), 0
		wait.Until(t, 2*time.Minute, client+" pushes to "+name, func() error {
			_, err := c.push(name, "team/"+client)
			if err != nil {
				failed++
			}
			return err
		})
		pushed := time.Now()
		must(c.pull(name, "team/"+client))
		t.Logf("%s, %s at %s: push %.1f s (%d failed before), pull %.1f s",
			when, client, name, pushed.Sub(began).Seconds(), failed, time.Since(pushed).Seconds())
	}
	all := func(when string) {
		t.Helper()
		// Docker goes first, because only the first client has to wait for the virtual IP address to move.
		try(when, "docker", docker, virtualAddress)
		try(when, "podman", podman, virtualAddress)
		try(when, "containerd", ctr, virtualAddress)
		try(when, "docker", docker, severalAddresses)
		try(when, "podman", podman, severalAddresses)
		try(when, "containerd", ctr, severalAddresses)
		// containerd pushes only to the first node of a list, but pulls from any of them.
		began := time.Now()
		must(ctr.pull(listOfNodes, "team/containerd"))
		t.Logf("%s, containerd at %s: pull %.1f s", when, listOfNodes, time.Since(began).Seconds())
	}
	all("all nodes are up")
	dead := virtualIPHolder(t)
	signal(t, nodes[dead], syscall.SIGKILL)
	all("the process on " + dead + " is dead")

	serve(t, dead)
	dead = virtualIPHolder(t)
	setHostAddresses(t, dead)
	configureContainerdHosts(t, dead)
	must(attempt("/", nil, "", "ip", "link", "set", "port"+strings.TrimPrefix(dead, "node"), "down"))
	all("the machine " + dead + " is gone")
}

// setHostAddresses makes the host name severalAddresses resolve to all machines, beginning with the machine named by
// first.
func setHostAddresses(t *testing.T, first string) {
	t.Helper()
	var hosts strings.Builder
	for _, m := range startingWith(first) {
		fmt.Fprintf(&hosts, "10.99.0.1%s several.lan\n", strings.TrimPrefix(m, "node"))
	}
	must(t)(attempt("/", nil, hosts.String(), "sh", "-c", "cat /etc/hosts.before - >/etc/hosts"))
}

// configureContainerdHosts configures containerd to try all nodes for the registry name listOfNodes, beginning with the
// given machine.
func configureContainerdHosts(t *testing.T, first string) {
	t.Helper()
	dir := "/etc/containerd/certs.d/" + listOfNodes
	var hosts strings.Builder
	for _, m := range startingWith(first) {
		fmt.Fprintf(&hosts,
			"[host.\"https://registry%s.lan:5000\"]\n  capabilities = [\"pull\", \"resolve\"]\n  ca = \"%s/ca.crt\"\n",
			strings.TrimPrefix(m, "node"), dir)
	}
	if err := os.WriteFile(filepath.Join(dir, "hosts.toml"), []byte(hosts.String()), 0o644); err != nil {
		t.Fatal(err)
	}
}

// startingWith returns all machines, with the given one first.
func startingWith(first string) []string {
	return append([]string{first}, slices.DeleteFunc(machines(), func(m string) bool { return m == first })...)
}

// fingerprint returns the fingerprint of the cluster's CA.
func fingerprint(t *testing.T) string {
	t.Helper()
	out := must(t)(runOn("node1", "pier", "cluster", "ca", "-o", "json"))
	_, rest, _ := strings.Cut(out, `"fingerprint": "`)
	print, _, ok := strings.Cut(rest, `"`)
	if !ok {
		t.Fatalf("pier cluster ca printed %q, want a fingerprint", out)
	}
	return print
}

// virtualIPHolder returns the machine that has the virtual address.
func virtualIPHolder(t *testing.T) string {
	t.Helper()
	var found string
	wait.Until(t, 60*time.Second, "one machine has the virtual address", func() error {
		var have []string
		for _, m := range machines() {
			if out, err := runOn(m, "ip", "addr", "show", "eth0"); err == nil && strings.Contains(out, virtualIP) {
				have = append(have, m)
			}
		}
		if len(have) != 1 {
			return fmt.Errorf("the machines %v have the address, want exactly one", have)
		}
		found = have[0]
		return nil
	})
	return found
}
