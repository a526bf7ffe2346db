package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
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

	idleRow = "%-5s %16s %16s %17s\n"
)

// usage holds a node's counters since its start.
type usage struct{ writtenBytes, flushes, sentBytes float64 }

// runIdle prints what three unused nodes cost while the manual's HAProxy checks them every second. It returns the
// number of nodes that write too much.
func runIdle(ctx context.Context, o options) (int, error) {
	c, err := newCluster(ctx, o, o.runDir(), scenario{nodes: 3, disk: defaultDisk})
	defer c.close(false)
	if err != nil {
		return 0, err
	}

	certificate := testca.NewCA("test", time.Hour).Sign(&x509.Certificate{DNSNames: []string{balancerName}})
	stop, err := c.startBalancer(haproxy(), certificate)
	if err != nil {
		return 0, err
	}
	defer stop()

	w := newWorkload(c)
	if _, err := w.put(c.nodes[0], "idle", "latest", 1_000_000); err != nil {
		return 0, err
	}

	// A new file system first initializes its inode tables, and the kernel takes half a minute to write dirty pages.
	c.pause(time.Minute)

	before, beforeErr := c.readUsage()
	c.pause(idleTime)
	after, afterErr := c.readUsage()
	if err := errors.Join(beforeErr, afterErr, ctx.Err()); err != nil {
		return 0, err
	}

	const perDay = float64(24 * time.Hour / idleTime)
	violations := 0

	fmt.Printf(idleRow, "node", "GB written a day", "flushes a day", "GB sent a day")
	for i, x := range c.nodes {
		written := (after[i].writtenBytes - before[i].writtenBytes) * perDay
		flushes := (after[i].flushes - before[i].flushes) * perDay
		sent := (after[i].sentBytes - before[i].sentBytes) * perDay

		fmt.Printf(idleRow,
			x.Name, fmt.Sprintf("%.2f", written/1e9), fmt.Sprintf("%.0f", flushes), fmt.Sprintf("%.2f", sent/1e9))
		if written > maxIdleWrites {
			violations++
		}
	}

	return violations, nil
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
