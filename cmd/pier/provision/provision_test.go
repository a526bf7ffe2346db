package provision

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/cmd/pier/config"
	"pier/cmd/pier/node"
	"pier/test/kit/ports"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want %q", err, text)
	}
}

// machine runs a node from a configuration file, as systemd does, which the harness can't. It uses the real clock,
// because Run checks real ports.
type machine struct {
	Options
	t        *testing.T
	startErr error
	stop     func()
}

func newMachine(t *testing.T, settings string) *machine {
	var claim ports.Claim
	t.Cleanup(claim.Release)
	port, err := claim.Take(1)
	must(t, err)

	dir := t.TempDir()
	addresses := fmt.Sprintf("listen=127.0.0.1:%d cluster-listen=127.0.0.1:%d ", port, port+1)

	m := &machine{t: t}
	m.Options = Options{
		File:     filepath.Join(dir, "pier.yaml"),
		Settings: values(addresses + settings),
		Nodes:    3,
		Admin:    "admin",
		Password: func() (string, error) { return "correct horse", nil },
		Service:  Service{Systemctl: m.systemctl, Writable: []string{dir}},
		Progress: io.Discard,
	}
	m.Settings["data-dir"] = filepath.Join(dir, "data")

	return m
}

func (m *machine) config() config.Config {
	return config.FromEnvironment([]string{"PIER_CONFIG=" + m.File})
}

func (m *machine) systemctl(_ context.Context, args ...string) (string, error) {
	if args[0] == "restart" {
		m.stop()
	} else if m.stop != nil || m.startErr != nil {
		return "", m.startErr
	}

	n, err := node.New(m.t.Context(), m.config(), node.Options{})
	if err != nil {
		return "", err
	}

	var running sync.WaitGroup
	running.Go(func() { _ = n.Run(context.Background()) })
	m.stop = func() {
		n.Kill()
		running.Wait()
	}
	m.t.Cleanup(m.stop)

	return "", nil
}

// succeeds provisions the machine, and fails the test on an error.
func (m *machine) succeeds() Result {
	m.t.Helper()
	result, err := Run(m.t.Context(), m.Options)
	must(m.t, err)
	return result
}

// fails provisions the machine, and expects an error that contains text.
func (m *machine) fails(text string) {
	m.t.Helper()
	_, err := Run(m.t.Context(), m.Options)
	wantError(m.t, err, text)
}

func TestOneInviteSurvivesFailures(t *testing.T) {
	t.Parallel()
	a := newMachine(t, "name=a hostnames=registry.lan zone=rack")
	first := a.succeeds()

	b := newMachine(t, "name=b capacity=0 voter=false")
	b.Invite = first.Invites[0].Token

	b.Settings["metrics-listen"] = a.Settings["listen"]
	b.fails("choose another port with --metrics-listen")
	delete(b.Settings, "metrics-listen")

	b.startErr = errors.New("the job failed")
	b.fails("run this command again")
	b.startErr = nil

	second := b.succeeds()
	if second.ClusterID != first.ClusterID || second.CAFingerprint != first.CAFingerprint || second.Nodes != 2 {
		t.Errorf("the nodes report %+v and %+v, want one cluster of two nodes with the same CA", first, second)
	}
	if cfg := b.config(); len(cfg.Access.Hostnames) != 1 || cfg.Zone != "" {
		t.Errorf("the second node has the settings %+v, want it to inherit the host name but not the zone", cfg)
	}
	b.succeeds()

	c := newMachine(t, "name=c")
	c.Invite = b.Invite
	c.fails("used or revoked")

	a.Invite = first.Invites[1].Token
	a.fails("run the command on the new machine")

	// The failed attempt has left nothing behind. Once c has its own registry, an invite must not replace it.
	c.Invite = ""
	c.succeeds()
	c.Invite = a.Invite
	c.fails("another registry")
}

func TestFirstNodeCanCorrectItsAddress(t *testing.T) {
	t.Parallel()
	a := newMachine(t, "name=a cluster-advertise=127.0.0.1:1")
	b := newMachine(t, "name=b")

	b.Invite = a.succeeds().Invites[0].Token
	b.fails("The invite wasn't used")

	a.Settings = config.Values{"cluster-advertise": a.Settings["cluster-listen"]}
	a.Password = nil
	b.Invite = a.succeeds().Invites[0].Token
	b.succeeds()
}

func TestShortPasswordChangesNothing(t *testing.T) {
	m := newMachine(t, "")
	m.Password = func() (string, error) { return "short", nil }
	m.fails("a password must have")

	if files, _ := os.ReadDir(filepath.Dir(m.File)); len(files) > 0 {
		t.Errorf("the refused command has created %v, want no files", files)
	}
}

func TestEditedFileIsKept(t *testing.T) {
	example, err := readConfigFile("../../../deploy/pier.yaml")
	if err != nil || example.isEdited {
		t.Fatalf("the package's example can't be replaced: %v", err)
	}

	m := newMachine(t, "")
	m.NoStart = true
	m.succeeds()

	written, err := os.ReadFile(m.File)
	must(t, err)
	edited := string(written) + "# Ask Alice before you change this.\n"
	must(t, os.WriteFile(m.File, []byte(edited), 0o600))

	m.succeeds()
	m.Settings["zone"] = "rack"
	m.fails("zone: rack")
	m.Settings["data-dir"] += "2"
	m.fails("move its data")

	if got, _ := os.ReadFile(m.File); string(got) != edited {
		t.Errorf("the file has changed:\n%s", got)
	}
}

// Two machines have the same secret but separate clusters if a backup was restored on both.
func TestSameSecretIsNotMembership(t *testing.T) {
	t.Parallel()
	a := newMachine(t, "name=a")
	first := a.succeeds()

	b := newMachine(t, "name=b")
	b.Settings["initial-secret-file"] = first.SecretFile
	if second := b.succeeds(); second.CAFingerprint != first.CAFingerprint {
		t.Fatal("the clusters have different secrets")
	}

	b.Invite = first.Invites[0].Token
	b.fails("another registry")
}

// A disk with blobs may outlive the data directory, and may hold the last replica of a layer.
func TestJoinKeepsSurvivingBlobs(t *testing.T) {
	t.Parallel()
	first := newMachine(t, "name=a").succeeds()

	b := newMachine(t, "name=b")
	b.Settings["blob-dir"] = filepath.Join(filepath.Dir(b.File), "layers")
	b.succeeds()
	b.stop()
	b.stop = nil

	layer := store.Path(b.Settings["blob-dir"], digest.FromString("a layer"))
	must(t, os.MkdirAll(filepath.Dir(layer), 0o700))
	must(t, os.WriteFile(layer, []byte("a layer"), 0o600))
	must(t, os.RemoveAll(b.Settings["data-dir"]))

	b.Invite = first.Invites[0].Token
	b.fails("to let this node take it over")
	must(t, os.Remove(filepath.Join(b.Settings["blob-dir"], "owner")))
	b.succeeds()

	if _, err := os.Stat(layer); err != nil {
		t.Errorf("the first start has deleted the layer: %v", err)
	}
}
