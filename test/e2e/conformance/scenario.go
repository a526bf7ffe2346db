package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/test/kit/process"
	"pier/test/kit/proxy"
)

// runScenario starts a new cluster, runs the suite against it in the named scenario, and stops the cluster.
func runScenario(ctx context.Context, s suite, o options, name string) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("scenario %s: %w", name, err)
		}
	}()

	cfg := process.Config{Binary: o.binary, Dir: filepath.Join(s.runDir, "data-"+name), Nodes: 3, TLS: name == "secure"}
	if name == "one" {
		cfg.Nodes = 1
	}

	startCtx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cluster, err := process.Start(startCtx, cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Stop()) }()

	proxyConfig := proxy.Config{Backends: cluster.URLs()}
	switch name {
	case "one":
		return runVersions(ctx, s, o, name, strings.TrimPrefix(cluster.Nodes[0].URL, "http://"))
	case "three":
		return withProxy(ctx, name, proxyConfig, nil, func(ctx context.Context, _ *proxy.Proxy, address string) error {
			return runVersions(ctx, s, o, name, address)
		})
	case "secure":
		return runSecure(ctx, s, o, cluster, cfg.Dir)
	default:
		proxyConfig.Retry = 30 * time.Second
		return withProxy(ctx, name, proxyConfig, nil, func(ctx context.Context, p *proxy.Proxy, address string) error {
			return killScenario{cluster: cluster, proxy: p, address: address}.run(ctx, s, o)
		})
	}
}

// withProxy runs test while a proxy listens on a free port of 127.0.0.1, and then prints the proxy's statistics. The
// proxy serves HTTPS if cert isn't nil.
func withProxy(
	ctx context.Context, scenario string, cfg proxy.Config, cert *tls.Certificate,
	test func(ctx context.Context, p *proxy.Proxy, address string) error,
) error {
	p, err := proxy.New(cfg)
	if err != nil {
		return err
	}

	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("listen for the proxy: %w", err)
	}

	server := &http.Server{Handler: p, ReadHeaderTimeout: 10 * time.Second}
	serve := server.Serve
	if cert != nil {
		server.TLSConfig = &tls.Config{Certificates: []tls.Certificate{*cert}}
		serve = func(lis net.Listener) error { return server.ServeTLS(lis, "", "") }
	}

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		if err := serve(lis); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	group.Go(func() error {
		defer func() { _ = server.Close() }()
		return test(ctx, p, lis.Addr().String())
	})
	err = group.Wait()

	stats := p.Stats()
	fmt.Printf("%-6s proxy: %d requests, %v by node, %d retries, %d failed; the slowest took %.1f s: %s\n",
		scenario, stats.Requests, stats.Backend, stats.Retries, stats.Failed, stats.Slowest.Seconds(), stats.Slow)
	if stats.Failed > 0 {
		err = errors.Join(err, fmt.Errorf("%d requests got no response from any node", stats.Failed))
	}
	return err
}

// killScenario holds a cluster whose leaders are killed, and the proxy through which the suite reaches it.
type killScenario struct {
	cluster *process.Cluster
	proxy   *proxy.Proxy
	address string
}

func (k killScenario) run(ctx context.Context, s suite, o options) error {
	for _, version := range o.versions {
		if err := k.runVersion(ctx, s, o, version); err != nil {
			return err
		}
	}
	return nil
}

// runVersion kills one leader after another while it runs the suite in a loop, until at least o.kills leaders have
// died.
func (k killScenario) runVersion(ctx context.Context, s suite, o options, version string) error {
	kills := 0
	enoughKills := make(chan struct{})
	suiteDone := make(chan struct{})
	group, ctx := errgroup.WithContext(ctx)

	group.Go(func() error {
		ticker := time.NewTicker(o.killInterval)
		defer ticker.Stop()

		for {
			if err := k.killLeader(ctx, o.downtime); err != nil {
				return err
			}

			kills++
			if kills == o.kills {
				close(enoughKills)
			}

			select {
			case <-suiteDone:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			case <-ticker.C:
			}
		}
	})

	group.Go(func() error {
		defer close(suiteDone)
		return k.repeatSuite(ctx, s, version, enoughKills)
	})

	if err := group.Wait(); err != nil {
		return err
	}

	fmt.Printf("       %d leaders killed under version %s\n", kills, version)
	return nil
}

// repeatSuite runs the suite again and again until stop is closed. It always finishes the current round.
func (k killScenario) repeatSuite(ctx context.Context, s suite, version string, stop <-chan struct{}) error {
	for round := 1; ; round++ {
		cfg := runConfig{name: "kill", version: version, registry: k.address, round: round}
		if err := s.once(ctx, cfg); err != nil {
			return err
		}

		select {
		case <-stop:
			return nil
		default:
		}
	}
}

// killLeader kills the leader, restarts it after the downtime as a supervisor would, and waits until it is ready. The
// proxy resumes sending requests to the node as soon as it is up, even though it may still respond with 503.
func (k killScenario) killLeader(ctx context.Context, downtime time.Duration) error {
	leader, err := k.cluster.Leader(ctx)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, downtime+30*time.Second)
	defer cancel()

	backend := slices.Index(k.cluster.Nodes, leader)
	k.proxy.Quiet(backend, func() { err = k.killAndRestart(ctx, leader, downtime) })
	if err != nil {
		return err
	}

	return leader.WaitReady(ctx)
}

// killAndRestart kills a node, restarts it after the downtime, and waits until it responds to requests.
func (k killScenario) killAndRestart(ctx context.Context, node *process.Node, downtime time.Duration) error {
	// If the node dies while a chunk is relayed to it, the client has to restart that upload, which the suite never does.
	var err error
	k.proxy.BetweenChunks(func() { err = node.Kill() })
	if err != nil {
		return err
	}

	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(downtime):
	}

	if err := node.Start(); err != nil {
		return err
	}
	return node.WaitUp(ctx)
}
