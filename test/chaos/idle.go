package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"pier/test/kit/testca"
)

const (
	// idleTime covers the full probe of the disk and the saving of the history, both twice.
	idleTime = 10 * time.Minute
	// maxIdleWrites is how many bytes an idle node may write to its device in a day.
	maxIdleWrites = 500e6
	// maxCheckWrites is how many bytes `pier doctor --image` may add to that, if it runs once a minute.
	maxCheckWrites = 200e6

	idleRow = "%-5s %16s %16s %17s %19s\n"
)

// usage holds a node's counters since its start.
type usage struct{ writtenBytes, flushes, sentBytes float64 }

// runIdle prints what three unused nodes cost while the manual's HAProxy checks them every second, and what a check
// from a client adds to their writes. It returns the number of nodes that write too much.
func runIdle(ctx context.Context, o options) (int, error) {
	behindProxy := []string{"--trusted-proxies", balancerIP + "/32"}
	c, err := newCluster(ctx, o, o.runDir(), scenario{nodes: 3, disk: defaultDisk, args: behindProxy})
	defer c.close(false)
	if err != nil {
		return 0, err
	}

	ca := testca.NewCA("test", time.Hour)
	certificate := ca.Sign(&x509.Certificate{IPAddresses: []net.IP{net.ParseIP(balancerIP)}})
	stop, err := c.startBalancer(haproxy(), certificate)
	if err != nil {
		return 0, err
	}
	defer stop()

	w := newWorkload(c)
	if _, err := w.put(c.nodes[0], "idle", "latest", 2<<20); err != nil {
		return 0, err
	}

	check, err := c.newClientCheck(o.pier, ca)
	if err != nil {
		return 0, err
	}

	// A new file system first initializes its inode tables, and the kernel takes half a minute to write dirty pages.
	c.pause(time.Minute)

	before, beforeErr := c.readUsage()
	c.pause(idleTime)
	after, afterErr := c.readUsage()
	checkErr := c.checkEveryMinute(check)
	checked, checkedErr := c.readUsage()
	if err := errors.Join(beforeErr, afterErr, checkErr, checkedErr, ctx.Err()); err != nil {
		return 0, err
	}

	const perDay = float64(24 * time.Hour / idleTime)
	violations := 0

	fmt.Printf(idleRow, "node", "GB written a day", "flushes a day", "GB sent a day", "GB added by checks")
	for i, x := range c.nodes {
		written := (after[i].writtenBytes - before[i].writtenBytes) * perDay
		flushes := (after[i].flushes - before[i].flushes) * perDay
		sent := (after[i].sentBytes - before[i].sentBytes) * perDay
		added := (checked[i].writtenBytes-after[i].writtenBytes)*perDay - written

		fmt.Printf(idleRow,
			x.Name, gigabytes(written), fmt.Sprintf("%.0f", flushes), gigabytes(sent), gigabytes(added))
		if written > maxIdleWrites || added > maxCheckWrites {
			violations++
		}
	}

	return violations, nil
}

func gigabytes(bytes float64) string { return fmt.Sprintf("%.2f", bytes/1e9) }

// newClientCheck adds a robot, and returns a function that runs `pier doctor --image` with it through the balancer.
func (c *cluster) newClientCheck(binary string, ca *testca.Pair) (func() error, error) {
	_, userErr := c.nodes[0].PierWithInput(c.ctx, "a password for the test", "user", "add", "root", "--password-stdin")
	secret, robotErr := c.nodes[0].Pier(c.ctx, "robot", "add", "check", "--grant", "push:idle")
	fileErr := writeFiles(c.dir, map[string]string{"ca.crt": ca.PEM()})

	check := func() error {
		cmd := exec.CommandContext(c.ctx, binary, "doctor", "--server", "https://"+balancerIP, "--image", "idle:latest")
		cmd.Env = []string{"PIER_TOKEN=" + secret, "SSL_CERT_FILE=" + filepath.Join(c.dir, "ca.crt")}

		output, err := cmd.CombinedOutput()
		if err != nil || strings.Contains(string(output), "skipped") {
			return errors.Join(fmt.Errorf("the check didn't pass all steps:\n%s", output), err)
		}
		return nil
	}
	return check, errors.Join(userErr, robotErr, fileErr)
}

// checkEveryMinute runs a check at the start of each minute of idleTime.
func (c *cluster) checkEveryMinute(check func() error) error {
	for range idleTime / time.Minute {
		began := time.Now()
		if err := check(); err != nil {
			return err
		}
		c.pause(time.Minute - time.Since(began))
	}
	return nil
}

// readUsage returns the counters of each node's block device and network interface.
func (c *cluster) readUsage() ([]usage, error) {
	// These are columns of a block device's stat file; see block/stat.rst in the documentation of Linux.
	const sectorsWritten, flushes, sectorSize = 6, 15, 512

	var all []usage
	for _, x := range c.nodes {
		var info unix.Stat_t
		if err := unix.Stat(x.mount, &info); err != nil {
			return nil, err
		}

		device := fmt.Sprintf("%d:%d", unix.Major(uint64(info.Dev)), unix.Minor(uint64(info.Dev)))
		text, err := os.ReadFile(filepath.Join("/sys/dev/block", device, "stat"))
		if err != nil {
			return nil, err
		}

		columns := strings.Fields(string(text))
		number := func(column int) float64 {
			n, _ := strconv.ParseFloat(columns[column], 64)
			return n
		}

		all = append(all, usage{
			writtenBytes: number(sectorsWritten) * sectorSize,
			flushes:      number(flushes),
			sentBytes:    float64(trafficAt("v"+x.Name, pushing)),
		})
	}

	return all, nil
}
