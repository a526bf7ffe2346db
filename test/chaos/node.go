package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"syscall"
	"time"

	"pier/api/client"
	"pier/test/process"
)

// node is a process with its namespace and its disk. It has a method for each fault and request.
type node struct {
	*process.Node    // nil until the cluster has started
	cluster          *cluster
	namespace, ip    string
	diskImage, mount string
	zone             string // empty in a cluster without zones
}

// panicked returns the first line of a Go panic since the last start.
func (x *node) panicked() string {
	log := x.Log()
	if !strings.Contains(log, "\ngoroutine ") {
		return ""
	}
	for line := range strings.Lines(log) {
		if strings.HasPrefix(line, "panic") || strings.HasPrefix(line, "fatal") ||
			strings.Contains(line, "unexpected fault") {
			return strings.TrimSpace(line)
		}
	}
	return "a panic"
}

func (x *node) freeze() error { return x.Signal(syscall.SIGSTOP) }
func (x *node) thaw() error   { return x.Signal(syscall.SIGCONT) }

// wipe ends the node, empties its disk and starts it again.
func (x *node) wipe() error { return errors.Join(x.Kill(), shell("rm -rf %s", x.DataDir), x.Start()) }

// pier is Pier with a time limit.
func (x *node) pier(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(x.cluster.ctx, time.Minute)
	defer cancel()
	return x.Pier(ctx, args...)
}

// status is Status with a time limit.
func (x *node) status() (client.Status, error) {
	ctx, cancel := context.WithTimeout(x.cluster.ctx, time.Minute)
	defer cancel()
	return x.Status(ctx)
}

// ready is WaitReady with a time limit.
func (x *node) ready(within time.Duration) error {
	ctx, cancel := context.WithTimeout(x.cluster.ctx, within)
	defer cancel()
	return x.WaitReady(ctx)
}

// response is what came of a request.
type response struct {
	code   int
	body   []byte
	header http.Header
	err    error
}

func (x *node) do(within time.Duration, method, path string, body []byte, header ...string) response {
	ctx, cancel := context.WithTimeout(x.cluster.ctx, within)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, x.URL+path, bytes.NewReader(body))
	if err != nil {
		return response{err: err}
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := x.cluster.client.Do(req)
	if err != nil {
		return response{err: err}
	}
	defer func() { _ = resp.Body.Close() }()
	got, err := io.ReadAll(resp.Body)
	return response{code: resp.StatusCode, body: got, header: resp.Header, err: err}
}
