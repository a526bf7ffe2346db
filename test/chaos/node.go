package main

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"strings"
	"syscall"
	"time"

	"pier/api/client"
	"pier/test/kit/ociclient"
	"pier/test/kit/process"
)

// node is a Pier process together with its network namespace and its disk.
type node struct {
	// Node is nil until the cluster has started.
	*process.Node

	cluster       *cluster
	namespace, ip string
	// diskImage is the file that holds the node's file system, which is mounted at mount.
	diskImage, mount string
	// zone is empty in a cluster without zones.
	zone string

	// mayReportDamage is true if a scenario damages the state file on purpose.
	mayReportDamage bool
}

// panicked returns the first line of a Go panic that the node has logged since its last start, or "" if there is none.
func (x *node) panicked() string {
	log := x.Log()
	if !strings.Contains(log, "\ngoroutine ") {
		return ""
	}

	for line := range strings.Lines(log) {
		isPanic := strings.HasPrefix(line, "panic") || strings.HasPrefix(line, "fatal")
		if isPanic || strings.Contains(line, "unexpected fault") {
			return strings.TrimSpace(line)
		}
	}
	return "a panic"
}

func (x *node) freeze() error { return x.Signal(syscall.SIGSTOP) }
func (x *node) thaw() error   { return x.Signal(syscall.SIGCONT) }

// destroy kills the node and deletes its data directory.
func (x *node) destroy() error {
	err := x.Kill()
	return errors.Join(err, shell("rm -rf %s", x.DataDir))
}

// wipe kills the node, and starts it again without its data.
func (x *node) wipe() error {
	err := x.destroy()
	return errors.Join(err, x.Start())
}

// pier runs a pier command on the node with a timeout of one minute, and returns its output.
func (x *node) pier(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(x.cluster.ctx, time.Minute)
	defer cancel()
	return x.Pier(ctx, args...)
}

// status asks the node for the cluster's status, with a timeout of one minute.
func (x *node) status() (client.Status, error) {
	ctx, cancel := context.WithTimeout(x.cluster.ctx, time.Minute)
	defer cancel()
	return x.Status(ctx)
}

// ready waits until the node accepts pushes, and returns an error after the timeout.
func (x *node) ready(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(x.cluster.ctx, timeout)
	defer cancel()
	return x.WaitReady(ctx)
}

// response is the result of an HTTP request. If err is set, no complete response has arrived.
type response struct {
	code   int
	body   []byte
	header http.Header
	err    error
}

// do sends a request to the node, and reads the whole response. header holds alternating names and values.
func (x *node) do(timeout time.Duration, method, path string, body []byte, header ...string) response {
	return x.doOver(x.cluster.client, timeout, method, path, body, header...)
}

// doOver is like do, but uses the connections of the given client.
func (x *node) doOver(
	connections *http.Client, timeout time.Duration, method, path string, body []byte, header ...string,
) response {
	ctx, cancel := context.WithTimeout(x.cluster.ctx, timeout)
	defer cancel()

	if x.cluster.credentials != "" {
		header = append([]string{"Authorization", x.cluster.credentials}, header...)
	}

	registry := ociclient.Client{HTTP: connections}
	resp, data, err := registry.Send(ctx, method, x.URL+path, bytes.NewReader(body), header...)
	if resp == nil {
		return response{err: err}
	}

	return response{code: resp.StatusCode, body: data, header: resp.Header, err: err}
}
