package main

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/test/kit/process"
	"pier/test/kit/testca"
)

const (
	// commandTimeout ends a client that hangs.
	commandTimeout = 3 * time.Minute
	robotName      = "ci"
)

// site holds the machines on which real clients run. They outlive the clusters, because daemons are slow to start.
type site struct {
	ctx     context.Context
	options options
	// certificate is valid for balancerName, and all machines trust its CA.
	certificate *testca.Pair
	machines    []*machine
	// secret is the robot's password in the current cluster.
	secret string
}

// newSite hides the host's daemons and their files from the clients. Its mounts are private to this program, and
// vanish when it exits. The caller must close the site.
func newSite(ctx context.Context, o options) (*site, error) {
	ca := testca.NewCA("test", time.Hour)
	s := &site{ctx: ctx, options: o, certificate: ca.Sign(&x509.Certificate{DNSNames: []string{balancerName}})}

	hosts := "127.0.0.1 localhost\n" + balancerIP + " " + balancerName + "\n"
	if err := writeFiles(o.runDir(), map[string]string{"ca.crt": ca.PEM(), "hosts": hosts}); err != nil {
		return nil, err
	}

	// A bridge without a fixed MAC address changes it as nodes come and go.
	const isolate = `set -e
		for dir in /run /etc/docker /var/lib/containers %[1]s/machines; do mkdir -p $dir; mount -t tmpfs tmpfs $dir; done
		mount --bind %[1]s/hosts /etc/hosts
		ip link set br0 address 02:00:00:00:00:01`
	return s, shell(isolate, o.runDir())
}

func (s *site) close() {
	for _, m := range s.machines {
		m.stopDaemon()
	}
}

// writeFiles creates dir if necessary, and writes each text to the file with its name.
func writeFiles(dir string, files map[string]string) error {
	errs := []error{os.MkdirAll(dir, 0o755)}
	for file, text := range files {
		errs = append(errs, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600))
	}
	return errors.Join(errs...)
}

// newCluster starts nodes that expect a proxy, and adds a robot. The caller must close the cluster even after an error.
func (s *site) newCluster(nodes int) (*cluster, error) {
	_ = shell("ip neigh flush dev br0") // The previous cluster had the same IP addresses.

	// The shutdown delay is Pier's default, which package process turns off.
	args := []string{"--trusted-proxies", balancerIP + "/32", "--shutdown-delay", "5s", "--access-log=true"}
	c, err := newCluster(s.ctx, s.options, s.options.runDir(), scenario{nodes: nodes, disk: defaultDisk, args: args})
	if err != nil {
		return c, err
	}

	first := c.nodes[0]
	if _, err := first.PierWithInput(s.ctx, "a test password", "user", "add", "root", "--password-stdin"); err != nil {
		return c, err
	}

	secret, err := first.pier("robot", "add", robotName, "--grant", "push:**")
	s.secret = strings.TrimSpace(secret)
	return c, err
}

// store pushes a new image through the proxy, for clients to pull.
func (s *site) store(reference string, layerSizes []int) error {
	tag, err := name.NewTag(reference)
	if err != nil {
		return err
	}
	img, err := unpackableImage(layerSizes)
	if err != nil {
		return err
	}

	transport := transportTrusting(s.certificate)
	defer transport.CloseIdleConnections()

	robot := &authn.Basic{Username: robotName, Password: s.secret}
	return remote.Write(tag, img, remote.WithContext(s.ctx), remote.WithTransport(transport), remote.WithAuth(robot))
}

func (s *site) basicCredentials() string {
	return base64.StdEncoding.EncodeToString([]byte(robotName + ":" + s.secret))
}

// machine runs one client program, with its own network namespace, IP address, daemon and image store.
type machine struct {
	site    *site
	program program
	// name is also the name of the machine's network namespace, and of its port on the bridge.
	name, ip, dir string
	stopDaemon    func()
}

// addMachine connects a machine to the bridge, and waits until its daemon responds.
func (s *site) addMachine(p program) (*machine, error) {
	number := 100 + len(s.machines)
	m := &machine{site: s, program: p, name: fmt.Sprint("m", number), ip: fmt.Sprint("10.99.0.", number)}
	m.dir = filepath.Join(s.options.runDir(), "machines", m.name)
	m.stopDaemon = func() {}
	s.machines = append(s.machines, m)

	if err := errors.Join(writeFiles(m.dir, p.files), connectToBridge(m.name, m.name, m.ip)); err != nil {
		return nil, err
	}
	if p.daemon == "" {
		return m, nil
	}

	log := filepath.Join(s.options.runDir(), m.name+".out")
	stop, err := startDaemon(m.command(context.Background(), "exec "+p.daemon+" >"+log+" 2>&1"))
	if err != nil {
		return nil, err
	}
	m.stopDaemon = stop

	ctx, cancel := context.WithTimeout(s.ctx, time.Minute)
	defer cancel()
	err = process.Poll(ctx, func() error {
		_, err := m.run("test -S sock; " + p.version)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("start %s, whose log is %s: %w", p.name, log, err)
	}
	return m, nil
}

// startDaemon starts a command, and returns a function that ends it together with its children.
func startDaemon(cmd *exec.Cmd) (stop func(), err error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return nil, err
	}

	return func() {
		kill := time.AfterFunc(20*time.Second, func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
		defer kill.Stop()

		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
	}, nil
}

// command prepares a shell script to run on the machine. Of this program's environment, it inherits only PATH.
func (m *machine) command(ctx context.Context, script string, env ...string) *exec.Cmd {
	tools, _ := filepath.Abs(".build/bin") // Without the tools, the script fails and names the missing one.

	cmd := exec.CommandContext(ctx, "nsenter", "--net=/var/run/netns/"+m.name, "sh", "-ec", script)
	cmd.Dir = m.dir
	cmd.Env = append([]string{
		"PATH=" + filepath.Join(tools, m.program.folder) + ":" + os.Getenv("PATH"),
		"HOME=" + m.dir,
		"TMPDIR=" + m.dir,
		"SSL_CERT_FILE=" + filepath.Join(m.site.options.runDir(), "ca.crt"),
		"SSL_CERT_DIR=/nonexistent",
	}, env...)

	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	return cmd
}

// run runs a shell script, and returns the last line of its output. An error includes that line.
func (m *machine) run(script string, env ...string) (string, error) {
	ctx, cancel := context.WithTimeout(m.site.ctx, commandTimeout)
	defer cancel()

	out, err := m.command(ctx, script, env...).CombinedOutput()
	text := strings.TrimSpace(string(out))
	lastLine := text[strings.LastIndex(text, "\n")+1:]

	if ctx.Err() != nil {
		err = ctx.Err()
	}
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, lastLine)
	}
	return lastLine, nil
}

// transfer runs the client's push or pull command once, as the robot. Calls for different ports may overlap.
func (m *machine) transfer(d direction, reference string) error {
	registry, _, _ := strings.Cut(reference, "/")
	_, port, _ := strings.Cut(registry, ":")
	dir := filepath.Join(m.dir, "work"+port)

	credentials := fmt.Sprintf(`{"auths": {%q: {"auth": %q}}}`, registry, m.site.basicCredentials())
	if err := writeFiles(dir, map[string]string{"config.json": credentials}); err != nil {
		return err
	}

	script := m.program.push
	if d == pulling {
		script = m.program.pull
	}

	_, err := m.run(script, "IMAGE="+reference, "WORK="+dir, "CREDENTIALS="+robotName+":"+m.site.secret,
		"DOCKER_CONFIG="+dir, "REGISTRY_AUTH_FILE="+filepath.Join(dir, "config.json"))
	return err
}

// throttle limits each direction of the machine's link. It also stops the bridge from flooding that link with the
// packets for a node that has vanished.
func (m *machine) throttle(bytesPerSecond int) error {
	if err := shell("bridge link set dev %s flood off", m.name); err != nil {
		return err
	}

	limit := fmt.Sprintf("root tbf rate %dbps burst 80kb limit 4mb", bytesPerSecond)
	return shell("tc qdisc add dev %s %s && tc -n %[1]s qdisc add dev eth0 %[2]s", m.name, limit)
}

// traffic returns how many bytes have crossed the machine's link in one direction, or 0 if the link is gone.
func (m *machine) traffic(d direction) int { return trafficAt(m.name, d) }

// trafficAt is like machine.traffic, for any port of the bridge.
func trafficAt(port string, d direction) int {
	const receivedColumn, sentColumn = 0, 8

	table, _ := os.ReadFile("/proc/net/dev")
	_, row, found := strings.Cut(string(table), port+":")
	if !found {
		return 0
	}

	column := receivedColumn
	if d == pulling {
		column = sentColumn
	}
	count, _ := strconv.Atoi(strings.Fields(row)[column])
	return count
}
