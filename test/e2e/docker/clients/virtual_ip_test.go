//go:build e2e

package clients

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	api "pier/api/client"
	"pier/test/kit/wait"
)

const (
	virtualIP = "10.99.0.100"
	// byIP is the registry's address on the virtual IP. Clients can use it only if every node's certificate lists that IP.
	byIP = virtualIP + ":5000"
)

// After the node that holds the virtual IP address has failed, Docker can again push to that address and pull the
// latest image from it. The test logs how long the failover took.
func TestVirtualIPFailsOver(t *testing.T) {
	if !inLAN(t) {
		return
	}
	must := must(t)
	startEngines(t)
	nodes := initNodes(t)
	must(attempt("/", nil, "", "pier", "setup", byIP, "--fingerprint", fingerprint(t)))

	// The other nodes take a detour around this fault, so the node must keep accepting pushes.
	const blockedInbound = "loses its cluster port, only inbound"

	faults := []struct {
		name  string
		begin func(machine string) (end func())
	}{
		{"crashes", func(m string) func() {
			signal(t, nodes[m], syscall.SIGKILL)
			return func() { nodes[m] = serve(t, m) }
		}},
		{"hangs", func(m string) func() {
			signal(t, nodes[m], syscall.SIGSTOP)
			return func() { signal(t, nodes[m], syscall.SIGCONT) }
		}},
		{"fills up", func(m string) func() { return fillDisk(t, m) }},
		{"loses its cluster port", func(m string) func() { return dropInput(t, m, "dport", "sport") }},
		{blockedInbound, func(m string) func() { return dropInput(t, m, "dport") }},
	}
	for _, fault := range faults {
		for _, role := range []string{"follower", "leader"} {
			sick := holderWithRole(t, role)
			healthy := startingWith(sick)[1]
			next := prepareNextImage(t)

			began := time.Now()
			end := fault.begin(sick)
			moved, pushed, pulled := pushAndPull(t, healthy, next)
			t.Logf("the %s %s: the tag has moved after %.1f s; Docker has pushed after %.1f s, and pulled after %.1f s",
				role, fault.name, moved.Sub(began).Seconds(), pushed.Sub(began).Seconds(), pulled.Sub(began).Seconds())

			if fault.name == blockedInbound {
				wait.Until(t, time.Minute, sick+" accepts pushes", func() error {
					_, err := runOn(sick, "pier", "health", "--push")
					return err
				})
			} else {
				wait.Until(t, time.Minute, "the address leaves "+sick, func() error { return checkHolder(t, sick, false) })
			}
			end()
		}
	}

	// Check that the last running node takes over the virtual IP address on the operator's word, although it can't accept
	// pushes without a quorum.
	order := startingWith(holderWithRole(t, "leader"))
	signal(t, nodes[order[0]], syscall.SIGKILL)
	signal(t, nodes[order[1]], syscall.SIGKILL)
	must(runOn(order[2], "pier", "cluster", "serve-stale"))
	wait.Until(t, time.Minute, "the last node has the address", func() error { return checkHolder(t, order[2], true) })
	must(attempt("/", nil, "", "docker", "pull", byIP+"/team/app:current"))
}

// initNodes sets up the three machines with `pier init`, and runs their nodes and keepalived with the files that the
// command has written. Only the first machine is told the virtual IP address. Each machine has a small disk of its own.
func initNodes(t *testing.T, others ...string) map[string]*os.Process {
	t.Helper()
	must := must(t)

	nodes := make(map[string]*os.Process)
	for _, m := range machines() {
		must(attempt("/", nil, "", "mount", "--mkdir", "-t", "tmpfs", "-o", "size=256m,mode=700", "tmpfs", home(m)))

		hostnames := append([]string{strings.Replace(m, "node", "registry", 1) + ".lan"}, others...)
		command := []string{
			"pier", "init", "--config", "pier.yaml", "--data-dir", "data", "--name", m, "--open",
			"--hostnames", strings.ReplaceAll(strings.Join(hostnames, ","), ":5000", ""),
		}
		if m == "node1" {
			_, err := runOn(m, append(command, "--virtual-ip", "10.99.0.1")...)
			wantOutput(t, fmt.Sprint(err), "another machine already has the address")
			command = append(command, "--virtual-ip", virtualIP)
		} else {
			var invite api.Invite
			decode(t, must(runOn("node1", "pier", "cluster", "invite", "-o", "json")), &invite)
			command = append(command, "--invite", invite.Token)
		}

		must(runOn(m, command...))
		nodes[m] = serve(t, m)

		file := filepath.Join(home(m), "keepalived.conf")
		must(runOn(m, "keepalived", "--config-test", "--use-file", file))
		background(t, home(m), "keepalived on "+m, "ip", "netns", "exec", m, "keepalived", "--dont-fork", "--log-console",
			"--vrrp", "--use-file", file, "--pid", "/run/"+m+".pid", "--vrrp_pid", "/run/"+m+".vrrp.pid")
	}

	return nodes
}

// serve starts the node that initNodes has set up on a machine, and waits until it accepts pushes.
func serve(t *testing.T, m string) *os.Process {
	t.Helper()
	process := background(t, home(m), m, "ip", "netns", "exec", m, "pier", "serve", "--config", "pier.yaml")
	waitForPushes(t, m)
	return process
}

func waitForPushes(t *testing.T, m string) {
	t.Helper()
	wait.Until(t, time.Minute, m+" accepts pushes", func() error {
		_, err := runOn(m, "pier", "health", "--push")
		return err
	})
}

func signal(t *testing.T, process *os.Process, sig syscall.Signal) {
	t.Helper()
	if err := process.Signal(sig); err != nil {
		t.Fatal(err)
	}
}

func decode(t *testing.T, text string, into any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text[max(0, strings.Index(text, "{")):]), into); err != nil {
		t.Fatalf("the command printed invalid JSON: %v\n%s", err, text)
	}
}

// fillDisk fills the disk of machine m completely, and returns a function that frees the space again.
func fillDisk(t *testing.T, m string) (end func()) {
	_, err := runOn(m, "dd", "if=/dev/zero", "of=filler", "bs=1M")
	wantOutput(t, fmt.Sprint(err), "No space left")

	return func() { must(t)(runOn(m, "rm", "filler")) }
}

// dropInput makes machine m drop incoming packets that have the cluster port in one of the given header fields. The
// returned function ends the packet loss.
func dropInput(t *testing.T, m string, fields ...string) (end func()) {
	rules := "table inet fault { chain input { type filter hook input priority 0; "
	for _, field := range fields {
		rules += "meta l4proto { tcp, udp } th " + field + " 7000 drop; "
	}
	must(t)(runOn(m, "nft", rules+"}; }"))

	return func() { must(t)(runOn(m, "nft", "delete table inet fault")) }
}

// checkHolder returns an error unless machine m has the virtual IP address or, if holds is false, another machine has
// it.
func checkHolder(t *testing.T, m string, holds bool) error {
	if current := virtualIPHolder(t); (current == m) != holds {
		return errors.New(current + " has the address")
	}
	return nil
}

// holderWithRole waits for a healthy cluster, and makes the node that holds the virtual IP address the Raft leader or a
// follower, as role says. It returns that node's machine.
func holderWithRole(t *testing.T, role string) string {
	t.Helper()
	for _, m := range machines() {
		waitForPushes(t, m)
	}

	var found string
	wait.Until(t, time.Minute, "the holder of the address is a "+role, func() error {
		found = virtualIPHolder(t)
		out, err := runOn(found, "pier", "cluster", "status", "-o", "json")
		if err != nil {
			return err
		}

		var status api.Status
		decode(t, out, &status)
		for _, node := range status.Nodes {
			if node.Name == found && (node.Role == "leader") == (role == "leader") {
				return nil
			}
		}

		leader := found
		if role != "leader" {
			leader = startingWith(found)[1]
		}
		_, err = runOn(found, "pier", "cluster", "transfer", leader)
		return errors.Join(errors.New("the machine had the wrong role, so a leadership transfer was requested"), err)
	})

	return found
}

// pushNewImage pushes an image that neither Docker nor the registry has seen, and returns its digest.
func pushNewImage(ctx context.Context, tag string) (string, error) {
	const script = `cd "$(mktemp -d)" && head -c 300000 /dev/urandom >noise && tar -c noise | docker import - "$1" &&
		rm -r "$PWD" && exec docker push "$1"`

	out, err := runUntil(ctx, "sh", "-c", script, "sh", byIP+"/team/app:"+tag)
	_, rest, _ := strings.Cut(out, "digest: ")
	digest, _, _ := strings.Cut(rest, " ")
	return digest, err
}

// prepareNextImage points the tag "current" at a new image. It returns the digest of another image, which only the
// registry has.
func prepareNextImage(t *testing.T) string {
	t.Helper()

	var next string
	wait.Until(t, time.Minute, "Docker pushes two images", func() error {
		_, currentErr := pushNewImage(t.Context(), "current")

		var nextErr error
		next, nextErr = pushNewImage(t.Context(), "next")
		return errors.Join(currentErr, nextErr)
	})

	must(t)(attempt("/", nil, "", "docker", "rmi", byIP+"/team/app:next"))
	return next
}

// pushAndPull moves the tag "current" to the next image through a healthy node. It returns three times: when the tag
// moved, when Docker first pushed to the virtual IP address, and when Docker first pulled the next image from there.
func pushAndPull(t *testing.T, healthy, next string) (moved, pushed, pulled time.Time) {
	t.Helper()

	var moveErr, pushErr, pullErr error
	var clients sync.WaitGroup
	clients.Go(func() {
		moved, moveErr = firstSuccess(t, func(ctx context.Context) error {
			_, err := runUntil(ctx, "pier", "image", "add", "team/app@"+next, "current", "--replace",
				"--data-dir", filepath.Join(home(healthy), "data"))
			return err
		})
	})
	clients.Go(func() {
		pushed, pushErr = firstSuccess(t, func(ctx context.Context) error {
			_, err := pushNewImage(ctx, rand.Text())
			return err
		})
	})
	clients.Go(func() {
		pulled, pullErr = firstSuccess(t, func(ctx context.Context) error {
			out, err := runUntil(ctx, "docker", "pull", byIP+"/team/app:current")
			if err == nil && !strings.Contains(out, next) {
				return errors.New("Docker has pulled the old image")
			}
			return err
		})
	})
	clients.Wait()

	if err := errors.Join(moveErr, pushErr, pullErr); err != nil {
		t.Fatal(err)
	}
	return moved, pushed, pulled
}

// firstSuccess calls try every second, and returns the time at which a call first succeeded. The calls run
// concurrently, because one that has reached the failed node may hang until it times out.
func firstSuccess(t *testing.T, try func(context.Context) error) (time.Time, error) {
	var attempts sync.WaitGroup
	defer attempts.Wait()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	results := make(chan error)
	start := func() {
		err := try(ctx)
		select {
		case results <- err:
		case <-ctx.Done():
		}
	}

	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	attempts.Go(start)

	var lastErr error
	for {
		select {
		case <-tick.C:
			attempts.Go(start)
		case <-ctx.Done():
			return time.Time{}, errors.Join(ctx.Err(), lastErr)
		case lastErr = <-results:
			if lastErr == nil {
				return time.Now(), nil
			}
		}
	}
}

// runUntil runs a program until it exits or ctx is canceled, and returns its output.
func runUntil(ctx context.Context, name string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", name, err, out)
	}
	return string(out), nil
}
