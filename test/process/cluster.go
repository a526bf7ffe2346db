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

// Config describes a cluster.
type Config struct {
	// Binary is the path of the pier program. Dir is for data, logs and the cluster's secret.
	Binary, Dir string
	// Nodes is the size of the cluster, one or more.
	Nodes int
	// Hosts has a host for each node. If it is empty, the nodes use free ports of 127.0.0.1 and keep their data in Dir.
	Hosts []Host
	// TLS turns on HTTPS, with certificates from the cluster's own CA.
	TLS bool
	// Args are additional flags of pier serve for every node.
	Args []string
}

// Host is the place where a node runs.
type Host struct {
	// Namespace is the name of a network namespace. If it is empty, the node uses the caller's network.
	Namespace string
	// Listen and ClusterListen are the addresses for clients and for other nodes.
	Listen, ClusterListen string
	// DataDir is the node's data directory. If it is empty, the node uses a directory in Config.Dir.
	DataDir string
	// Args are additional flags of pier serve for this node.
	Args []string
}

// Cluster is a set of nodes, named n1, n2 … Unlike the nodes of package harness, they run the built program, so tests
// can send them signals, read their output and run commands on them. Its methods aren't safe for concurrent use.
type Cluster struct {
	Nodes []*Node
	// CA is the certificate of the cluster's CA (PEM). It is empty without TLS.
	CA string

	cfg    Config
	client *http.Client
	ports  ports.Claim
}

// Start starts the nodes, and returns when all of them accept pushes or ctx ends. After an error, no node is running.
func Start(ctx context.Context, cfg Config) (*Cluster, error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("make the cluster's directory: %w", err)
	}
	c := &Cluster{
		cfg: cfg, client: &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}},
	}
	if err := c.addNodes(); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	for _, n := range c.Nodes {
		if err := n.Start(); err != nil {
			return nil, errors.Join(err, c.Stop())
		}
	}
	if cfg.TLS {
		if err := c.trust(ctx); err != nil {
			return nil, errors.Join(err, c.Stop())
		}
	}
	for _, n := range c.Nodes {
		if err := n.WaitReady(ctx); err != nil {
			return nil, errors.Join(err, c.Stop())
		}
	}
	return c, nil
}

// trust gets the CA from the first node, and makes the client trust only that.
func (c *Cluster) trust(ctx context.Context) error {
	err := poll(ctx, func() (err error) {
		c.CA, err = c.Nodes[0].Pier(ctx, "ca")
		return err
	})
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(c.CA)) {
		return fmt.Errorf("%s prints no certificate: %q", c.Nodes[0].Name, c.CA)
	}
	c.client.Transport = &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}
	return nil
}

// addNodes adds all nodes with their names, addresses and flags. It starts none.
func (c *Cluster) addNodes() error {
	hosts := slices.Clone(c.cfg.Hosts)
	for len(hosts) < c.cfg.Nodes {
		h, err := c.localHost()
		if err != nil {
			return err
		}
		hosts = append(hosts, h)
	}
	var peers, together []string
	for _, h := range hosts {
		peers = append(peers, h.ClusterListen)
	}
	if len(hosts) > 1 {
		together = []string{"--join", strings.Join(peers, ","), "--bootstrap-expect", fmt.Sprint(len(hosts)),
			"--cluster-secret-file", filepath.Join(c.cfg.Dir, "cluster.secret")}
	}
	for _, h := range hosts {
		c.add(h, together)
	}
	return nil
}

// localHost reserves two ports of 127.0.0.1 until the cluster stops.
func (c *Cluster) localHost() (Host, error) {
	public, err := c.ports.Take()
	if err != nil {
		return Host{}, err
	}
	peer, err := c.ports.Take()
	return Host{Listen: fmt.Sprintf("127.0.0.1:%d", public), ClusterListen: fmt.Sprintf("127.0.0.1:%d", peer)}, err
}

// add adds a node with its name and flags. It doesn't start it.
func (c *Cluster) add(h Host, more []string) *Node {
	name := fmt.Sprintf("n%d", len(c.Nodes)+1)
	n := &Node{
		Name:    name,
		DataDir: cmp.Or(h.DataDir, filepath.Join(c.cfg.Dir, name)),
		URL:     "http://" + h.Listen,
		Args:    slices.Concat(more, c.cfg.Args, h.Args),
		binary:  c.cfg.Binary,
		logPath: filepath.Join(c.cfg.Dir, name+".log"),
		client:  c.client,
	}
	if h.Namespace != "" {
		n.enter = []string{"nsenter", "--net=/var/run/netns/" + h.Namespace}
	}
	n.serve = []string{
		"serve", "--name", name, "--data-dir", n.DataDir, "--listen", h.Listen, "--cluster-listen", h.ClusterListen,
	}
	if h.Namespace != "" { // its address isn't loopback
		n.serve = append(n.serve, "--open")
	}
	if c.cfg.TLS {
		n.URL, n.serve = "https://"+h.Listen, append(n.serve, "--tls", "auto")
	}
	c.Nodes = append(c.Nodes, n)
	return n
}

// StartAlone starts one more node, which forms its own cluster until it joins this one.
func (c *Cluster) StartAlone(ctx context.Context) (*Node, error) {
	h, err := c.localHost()
	if err != nil {
		return nil, err
	}
	n := c.add(h, nil)
	if err := n.Start(); err != nil {
		return nil, err
	}
	return n, n.WaitReady(ctx)
}

// URLs returns the nodes' API addresses, in order.
func (c *Cluster) URLs() []string {
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL)
	}
	return urls
}

// Leader returns the leader. It asks the nodes until one knows the leader or ctx ends.
func (c *Cluster) Leader(ctx context.Context) (*Node, error) {
	var found *Node
	err := poll(ctx, func() error {
		for _, n := range c.Nodes {
			s, _ := n.Status(ctx) // a cluster that isn't healthy may have a leader
			for _, member := range s.Nodes {
				i := slices.IndexFunc(c.Nodes, func(m *Node) bool { return m.Name == member.Name })
				if member.Role == "leader" && i >= 0 {
					found = c.Nodes[i]
					return nil
				}
			}
		}
		return errors.New("no node knows the leader")
	})
	return found, err
}

// Stop stops all nodes at once, and returns their errors.
func (c *Cluster) Stop() error {
	faults := make([]error, len(c.Nodes))
	var all sync.WaitGroup
	for i, n := range c.Nodes {
		all.Go(func() { faults[i] = n.Stop() })
	}
	all.Wait()
	c.ports.Release()
	return errors.Join(faults...)
}
