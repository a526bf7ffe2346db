//go:build e2e

package clients

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/test/kit/testca"
	"pier/test/kit/wait"
)

// byProxy is the address of HAProxy on the client. Docker verifies no certificate on a loopback address.
const byProxy = "127.0.0.1:443"

// While a tag keeps moving, each node in turn is cut off from the others, but not from its clients. Docker pulls that
// tag through the virtual IP address and through the manual's HAProxy. A pull may fail, but must never get an image
// that is older than the last one acknowledged before the pull began.
func TestDockerNeverPullsAnOldImage(t *testing.T) {
	if !inLAN(t) {
		return
	}
	startEngines(t)
	initNodes(t)
	startHAProxy(t)
	must(t)(attempt("/", nil, "", "pier", "setup", byIP, "--fingerprint", fingerprint(t)))

	tag := &movingTag{t: t, versions: make(map[string]int), pulls: make(map[string]int)}
	for _, sick := range machines() {
		tag.moveWhileCutOff(sick)
		waitForPushes(t, sick)
	}
}

// startHAProxy runs the manual's configuration. Only the addresses differ, and the nodes here use TLS.
func startHAProxy(t *testing.T) {
	manual, err := os.ReadFile(filepath.Join(repository(t), "docs", "guides", "proxies.md"))
	must(t)("", err)

	dir := t.TempDir()
	config := string(regexp.MustCompile("(?s)### HAProxy\n.*?```haproxy\n(.*?)```").FindSubmatch(manual)[1])
	config = regexp.MustCompile(`10\.0\.0\.(\d+:5000)`).ReplaceAllString(config, "10.99.0.$1 ssl verify none")
	config = strings.ReplaceAll(config, "/etc/ssl", dir)

	pair := testca.NewCA("test", time.Hour).Sign(&x509.Certificate{DNSNames: []string{"registry.lan"}})
	must(t)("", errors.Join(
		os.WriteFile(filepath.Join(dir, "haproxy.cfg"), []byte(config), 0o600),
		os.WriteFile(filepath.Join(dir, "registry.pem"), []byte(pair.PEM()+pair.KeyPEM()), 0o600),
	))

	background(t, dir, "HAProxy", "/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg")
}

// movingTag is a tag whose images are numbered in the order of their pushes. It is safe for concurrent use.
type movingTag struct {
	t *testing.T

	mu           sync.Mutex
	versions     map[string]int // by digest
	acknowledged int
	pulls        map[string]int // counts the successful pulls, by address
}

// moveWhileCutOff moves and pulls the tag, from before a machine is cut off until pulls have succeeded without it.
func (m *movingTag) moveWhileCutOff(sick string) {
	var clients sync.WaitGroup
	defer clients.Wait()

	ctx, cancel := context.WithCancel(m.t.Context())
	defer cancel()

	report := func(err error) {
		if err != nil && ctx.Err() == nil {
			m.t.Logf("in the turn of %s: %v", sick, err)
		}
	}
	repeat := func(request func() error) {
		clients.Go(func() {
			for pause := time.Tick(200 * time.Millisecond); ctx.Err() == nil; <-pause {
				report(request())
			}
		})
	}

	repeat(func() error { return m.push(ctx, startingWith(sick)[1]) })
	for _, address := range []string{byIP, byProxy} {
		repeat(func() error { return m.pull(ctx, address) })
	}
	m.awaitPulls()

	defer dropInput(m.t, sick, "dport", "sport")()

	// The repeated pulls may be waiting at the sick node since before the tag last moved, so they can't get an old image.
	// These begin as soon as that node's tag is outdated, while clients are still sent to it.
	m.awaitMove()
	var latePulls sync.WaitGroup
	for _, address := range []string{byIP, byProxy, byProxy, byProxy} {
		latePulls.Go(func() { report(m.pull(ctx, address)) })
	}
	latePulls.Wait()

	wait.Until(m.t, time.Minute, sick+" fails its probe for pulls", func() error {
		if _, err := runOn(sick, "pier", "health"); err == nil {
			return errors.New("the node is ready")
		}
		return nil
	})
	m.awaitPulls()
}

// push moves the tag to a new image, through the node on a machine.
func (m *movingTag) push(ctx context.Context, machine string) error {
	img, err := random.Image(100, 1)
	if err != nil {
		return err
	}

	digest, digestErr := img.Digest()
	ref, refErr := name.NewTag(strings.Replace(machine, "node", "registry", 1) + ".lan:5000/team/app:moving")
	if err := errors.Join(digestErr, refErr); err != nil {
		return err
	}

	m.mu.Lock()
	version := len(m.versions) + 1
	m.versions[digest.String()] = version
	m.mu.Unlock()

	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	defer transport.CloseIdleConnections()

	if err := remote.Write(ref, img, remote.WithContext(ctx), remote.WithTransport(transport)); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.acknowledged = version
	return nil
}

// pull lets Docker pull the tag, and fails the test if the image is outdated.
func (m *movingTag) pull(ctx context.Context, address string) error {
	m.mu.Lock()
	oldest := m.acknowledged
	m.mu.Unlock()

	// A pull that was connected to the virtual IP address when it moved may hang.
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()

	out, err := runUntil(ctx, "docker", "pull", address+"/team/app:moving")
	if err != nil {
		return fmt.Errorf("pull from %s: %w", address, err)
	}
	digest := regexp.MustCompile(`sha256:[0-9a-f]{64}`).FindString(out)

	m.mu.Lock()
	defer m.mu.Unlock()

	m.pulls[address]++
	if got := m.versions[digest]; got < max(oldest, 1) {
		m.t.Errorf("Docker pulled image %d (%s) from %s, want %d or a later one", got, digest, address, oldest)
	}
	return nil
}

// awaitMove waits until a push that begins after this call has been acknowledged.
func (m *movingTag) awaitMove() {
	m.mu.Lock()
	begun := len(m.versions)
	m.mu.Unlock()

	wait.Until(m.t, time.Minute, "the tag moves", func() error {
		m.mu.Lock()
		defer m.mu.Unlock()

		if m.acknowledged <= begun {
			return fmt.Errorf("image %d is the last acknowledged one, want a later one than %d", m.acknowledged, begun)
		}
		return nil
	})
}

// awaitPulls waits until three more pulls have succeeded through each address.
func (m *movingTag) awaitPulls() {
	m.mu.Lock()
	m.t.Logf("%d images were acknowledged so far, and these pulls have succeeded since the last count: %v",
		m.acknowledged, m.pulls)
	clear(m.pulls)
	m.mu.Unlock()

	wait.Until(m.t, time.Minute, "Docker pulls through both addresses", func() error {
		m.mu.Lock()
		defer m.mu.Unlock()

		if min(m.pulls[byIP], m.pulls[byProxy]) < 3 {
			return fmt.Errorf("the successful pulls are %v, want three for each address", m.pulls)
		}
		return nil
	})
}
