package process

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"pier/test/kit/ports"
)

// Config describes the cluster to start.
type Config struct {
	// Binary is the path of the pier binary.
	Binary string
	// Dir is the directory for the nodes' data, their logs and the cluster secret.
	Dir string
	// Nodes is the size of the cluster, and must be at least 1.
	Nodes int
	// Hosts says where each node runs. Nodes without an entry use free ports of 127.0.0.1 and keep their data in Dir.
	Hosts []Host
	// TLS turns on HTTPS, with certificates from the cluster's own CA.
	TLS bool
	// Args are additional flags of `pier serve` for every node.
	Args []string
}

// Host describes where a node runs.
type Host struct {
	// Namespace is the name of a network namespace. If it is empty, the node uses the caller's network.
	Namespace string
	// Listen and ClusterListen are the addresses at which the node serves clients and other nodes.
	Listen, ClusterListen string
	// DataDir is the node's data directory. If it is empty, the node uses a directory in Config.Dir.
	DataDir string
	// Args are additional flags of `pier serve` for this node.
	Args []string
}

// Cluster is a set of nodes, named n1, n2 and so on. Unlike the nodes of package harness, they are processes of the
// pier binary, so tests can send them signals, read their output and run commands against them. A Cluster isn't safe
// for concurrent use.
type Cluster struct {
	Nodes []*Node
	// CA is the PEM-encoded certificate of the cluster's CA. It is empty unless Config.TLS is set.
	CA string

	cfg    Config
	client *http.Client
	ports  ports.Claim
}

// Start starts the nodes, and waits until all of them accept pushes. If a node can't be started or ctx ends first,
// Start stops all nodes and returns an error.
func Start(ctx context.Context, cfg Config) (*Cluster, error) {
	c, err := New(cfg)
	if err != nil {
		return nil, err
	}

	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

// New creates the nodes without starting them. It fails if it can't create cfg.Dir, or finds no free ports.
func New(cfg Config) (*Cluster, error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the cluster's directory: %w", err)
	}

	c := &Cluster{
		cfg:    cfg,
		client: &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}},
	}
	if err := c.addNodes(); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}

	if c.cfg.TLS {
		if err := c.trust(ctx); err != nil {
			return err
		}
	}

	for _, n := range c.Nodes {
		if err := n.WaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// trust fetches the cluster's CA certificate from the first node, and makes it the only CA that c.client trusts.
func (c *Cluster) trust(ctx context.Context) error {
	err := Poll(ctx, func() (err error) {
		c.CA, err = c.Nodes[0].Pier(ctx, "cluster", "ca")
		return err
	})
	if err != nil {
		return err
	}

	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(c.CA)) {
		return fmt.Errorf("`pier cluster ca` on %s printed no certificate: %q", c.Nodes[0].Name, c.CA)
	}

	c.client.Transport = &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}
	return nil
}

// addNodes creates the configured nodes without starting them.
func (c *Cluster) addNodes() error {
	hosts := slices.Clone(c.cfg.Hosts)
	for len(hosts) < c.cfg.Nodes {
		host, err := c.localHost()
		if err != nil {
			return err
		}
		hosts = append(hosts, host)
	}

	joinArgs := c.joinArgs(hosts)
	for _, host := range hosts {
		c.add(host, joinArgs)
	}
	return nil
}

// joinArgs returns the flags that make the nodes on the given hosts form one cluster.
func (c *Cluster) joinArgs(hosts []Host) []string {
	if len(hosts) <= 1 {
		return nil
	}

	var peers []string
	for _, host := range hosts {
		peers = append(peers, host.ClusterListen)
	}

	return []string{
		"--join", strings.Join(peers, ","),
		"--bootstrap-expect", fmt.Sprint(len(hosts)),
		"--cluster-secret-file", filepath.Join(c.cfg.Dir, "cluster.secret"),
	}
}

// localHost returns a host with two ports of 127.0.0.1, which stay reserved until the cluster stops.
func (c *Cluster) localHost() (Host, error) {
	clientPort, err := c.ports.Take()
	if err != nil {
		return Host{}, err
	}

	clusterPort, err := c.ports.Take()
	if err != nil {
		return Host{}, err
	}

	return Host{
		Listen:        fmt.Sprintf("127.0.0.1:%d", clientPort),
		ClusterListen: fmt.Sprintf("127.0.0.1:%d", clusterPort),
	}, nil
}

// add appends a new node to c.Nodes without starting it.
func (c *Cluster) add(host Host, joinArgs []string) *Node {
	name := fmt.Sprintf("n%d", len(c.Nodes)+1)
	n := &Node{
		Name:    name,
		DataDir: cmp.Or(host.DataDir, filepath.Join(c.cfg.Dir, name)),
		URL:     "http://" + host.Listen,
		Args:    slices.Concat(joinArgs, c.cfg.Args, host.Args),
		binary:  c.cfg.Binary,
		logPath: filepath.Join(c.cfg.Dir, name+".log"),
		client:  c.client,
	}
	n.serve = []string{
		"serve",
		"--name", name,
		"--data-dir", n.DataDir,
		"--listen", host.Listen,
		"--cluster-listen", host.ClusterListen,
	}

	if host.Namespace != "" {
		n.enter = []string{"nsenter", "--net=/var/run/netns/" + host.Namespace}
		// On an address other than loopback, Pier needs this flag to run without authentication.
		n.serve = append(n.serve, "--open")
	}

	if c.cfg.TLS {
		n.URL = "https://" + host.Listen
		n.serve = append(n.serve, "--tls", "auto")
	}

	c.Nodes = append(c.Nodes, n)
	return n
}

// StartAlone starts an additional node, which forms a cluster of its own until the test joins it to this one. It fails
// if the node can't be started, or isn't ready before ctx ends.
func (c *Cluster) StartAlone(ctx context.Context) (*Node, error) {
	n, err := c.Add()
	if err != nil {
		return nil, err
	}

	if err := n.Start(); err != nil {
		return nil, err
	}
	return n, n.WaitReady(ctx)
}

// Add creates another node with the given flags of `pier serve`, but doesn't start it. It fails if no port is free.
func (c *Cluster) Add(args ...string) (*Node, error) {
	host, err := c.localHost()
	if err != nil {
		return nil, err
	}
	return c.add(host, args), nil
}

// URLs returns the base URL of each node, in the order of c.Nodes.
func (c *Cluster) URLs() []string {
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL)
	}
	return urls
}

// Leader polls the nodes until one of them knows the leader, and returns the leader. It fails if ctx ends first.
func (c *Cluster) Leader(ctx context.Context) (*Node, error) {
	var leader *Node
	err := Poll(ctx, func() error {
		leader = c.findLeader(ctx)
		if leader == nil {
			return errors.New("no node knows the leader")
		}
		return nil
	})
	return leader, err
}

// findLeader asks each node once, and returns nil if none of them knows the leader.
func (c *Cluster) findLeader(ctx context.Context) *Node {
	for _, n := range c.Nodes {
		// Status returns an error for an unhealthy cluster, but such a cluster may still have a leader.
		status, _ := n.Status(ctx)

		for _, member := range status.Nodes {
			i := slices.IndexFunc(c.Nodes, func(other *Node) bool { return other.Name == member.Name })
			if member.Role == "leader" && i >= 0 {
				return c.Nodes[i]
			}
		}
	}
	return nil
}

// Stop stops all nodes in parallel and releases their ports. It returns the joined errors of Node.Stop.
func (c *Cluster) Stop() error {
	errs := make([]error, len(c.Nodes))
	var stops sync.WaitGroup
	for i, n := range c.Nodes {
		stops.Go(func() { errs[i] = n.Stop() })
	}
	stops.Wait()

	c.ports.Release()
	return errors.Join(errs...)
}
