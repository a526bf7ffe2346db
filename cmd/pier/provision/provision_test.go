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
		t.Fatalf("got the error %v, want one that contains %q", err, text)
	}
}

// machine simulates a host to provision, with a fake systemctl that starts a node from the configuration file. It uses
// the real clock, because Run checks real ports.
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

// mustProvision provisions the machine, and fails the test on an error.
func (m *machine) mustProvision() Result {
	m.t.Helper()
	result, err := Run(m.t.Context(), m.Options)
	must(m.t, err)
	return result
}

// wantProvisionError provisions the machine, and expects an error that contains text.
func (m *machine) wantProvisionError(text string) {
	m.t.Helper()
	_, err := Run(m.t.Context(), m.Options)
	wantError(m.t, err, text)
}

func TestInviteCanBeRetriedAfterFailedProvisioning(t *testing.T) {
	t.Parallel()
	a := newMachine(t, "name=a hostnames=registry.lan zone=rack")
	first := a.mustProvision()

	b := newMachine(t, "name=b capacity=0 voter=false")
	b.Invite = first.Invites[0].Token

	b.Settings["metrics-listen"] = a.Settings["listen"]
	b.wantProvisionError("choose another port with --metrics-listen")
	delete(b.Settings, "metrics-listen")

	b.startErr = errors.New("the job failed")
	b.wantProvisionError("run this command again")
	b.startErr = nil

	second := b.mustProvision()
	if second.ClusterID != first.ClusterID || second.CAFingerprint != first.CAFingerprint || second.Nodes != 2 {
		t.Errorf("the nodes report %+v and %+v, want one cluster of two nodes with the same CA", first, second)
	}
	if cfg := b.config(); len(cfg.Access.Hostnames) != 1 || cfg.Zone != "" {
		t.Errorf("the second node has the settings %+v, want it to inherit the host name but not the zone", cfg)
	}
	b.mustProvision()

	c := newMachine(t, "name=c")
	c.Invite = b.Invite
	c.wantProvisionError("used or revoked")

	a.Invite = first.Invites[1].Token
	a.wantProvisionError("run the command on the new machine")

	// After its failed join, machine c must still be able to create its own registry. An invite must then be refused,
	// because joining would replace that registry.
	c.Invite = ""
	c.mustProvision()
	c.Invite = a.Invite
	c.wantProvisionError("another registry")
}

func TestFirstNodeCanCorrectItsAddress(t *testing.T) {
	t.Parallel()
	a := newMachine(t, "name=a cluster-advertise=127.0.0.1:1")
	b := newMachine(t, "name=b")

	b.Invite = a.mustProvision().Invites[0].Token
	b.wantProvisionError("The invite wasn't used")

	a.Settings = config.Values{"cluster-advertise": a.Settings["cluster-listen"]}
	a.Password = nil
	b.Invite = a.mustProvision().Invites[0].Token
	b.mustProvision()
}

func TestShortPasswordChangesNothing(t *testing.T) {
	m := newMachine(t, "")
	m.Password = func() (string, error) { return "short", nil }
	m.wantProvisionError("a password must have")

	if files, _ := os.ReadDir(filepath.Dir(m.File)); len(files) > 0 {
		t.Errorf("the refused command has created %v, want no files", files)
	}
}

func TestEditedFileIsKept(t *testing.T) {
	example, err := readConfigFile("../../../deploy/pier.yaml")
	if err != nil || example.isEdited {
		t.Fatalf("deploy/pier.yaml is unreadable or counts as edited (error: %v), want it unedited so "+
			"that init may replace it", err)
	}

	m := newMachine(t, "")
	m.NoStart = true
	m.mustProvision()

	written, err := os.ReadFile(m.File)
	must(t, err)
	edited := string(written) + "# Ask Alice before you change this.\n"
	must(t, os.WriteFile(m.File, []byte(edited), 0o600))

	m.mustProvision()
	m.Settings["zone"] = "rack"
	m.wantProvisionError("zone: rack")
	m.Settings["data-dir"] += "2"
	m.wantProvisionError("move its data")

	if got, _ := os.ReadFile(m.File); string(got) != edited {
		t.Errorf("the manually edited configuration file was modified, want it unchanged:\n%s", got)
	}
}

// A machine with its own cluster must refuse an invite from another cluster even if both have the same secret, as they
// do when one backup was restored on both.
func TestInviteFromOtherClusterWithSameSecretIsRefused(t *testing.T) {
	t.Parallel()
	a := newMachine(t, "name=a")
	first := a.mustProvision()

	b := newMachine(t, "name=b")
	b.Settings["initial-secret-file"] = first.SecretFile
	if second := b.mustProvision(); second.CAFingerprint != first.CAFingerprint {
		t.Fatal("the two clusters have different CA fingerprints although they were given the same secret")
	}

	b.Invite = first.Invites[0].Token
	b.wantProvisionError("another registry")
}

// A machine that has lost its data directory must keep the blobs in its blob directory when it joins a cluster, because
// one of them may be the last replica of a layer.
func TestJoinKeepsSurvivingBlobs(t *testing.T) {
	t.Parallel()
	first := newMachine(t, "name=a").mustProvision()

	b := newMachine(t, "name=b")
	b.Settings["blob-dir"] = filepath.Join(filepath.Dir(b.File), "layers")
	b.mustProvision()
	b.stop()
	b.stop = nil

	layer := store.Path(b.Settings["blob-dir"], digest.FromString("a layer"))
	must(t, os.MkdirAll(filepath.Dir(layer), 0o700))
	must(t, os.WriteFile(layer, []byte("a layer"), 0o600))
	must(t, os.RemoveAll(b.Settings["data-dir"]))

	b.Invite = first.Invites[0].Token
	b.wantProvisionError("to let this node take it over")
	must(t, os.Remove(filepath.Join(b.Settings["blob-dir"], "owner")))
	b.mustProvision()

	if _, err := os.Stat(layer); err != nil {
		t.Errorf("Stat of the existing layer after the join = %v, want the layer kept", err)
	}
}
