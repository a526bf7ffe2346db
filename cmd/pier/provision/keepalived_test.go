package provision

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
)

// keepalivedMachine runs only the steps that concern keepalived. It uses the loopback network, which is the only subnet
// that every machine has, and which Run would refuse. test/e2e/docker/clients runs the real keepalived.
type keepalivedMachine struct {
	t        *testing.T
	file     string
	address  string // the virtual IP address in the node's configuration file
	commands []string
}

func newKeepalivedMachine(t *testing.T) *keepalivedMachine {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "keepalived"), nil, 0o700))
	t.Setenv("PATH", dir)

	return &keepalivedMachine{t: t, file: filepath.Join(dir, "etc", "keepalived.conf")}
}

// setVirtualIP plans and applies a change of the virtual IP address, and records the systemctl commands.
func (m *keepalivedMachine) setVirtualIP(address string) error {
	m.commands = nil
	systemctl := func(_ context.Context, args ...string) (string, error) {
		m.commands = append(m.commands, args[0])
		return "", nil
	}

	p := &plan{hasNode: true, cfg: config.Config{VirtualIP: address, DataDir: DataDir}}
	p.existing.values = config.Values{"virtual-ip": m.address}
	p.File = config.ServiceFile
	p.Progress = io.Discard
	p.Service = Service{Systemctl: systemctl, KeepalivedFile: m.file}
	p.Service.readProperties("ExecStart={ path=/opt/pier ; argv[]=/opt/pier serve ; ignore_errors=no }\n")
	p.Service.readProperties("RuntimeDirectory=pier\n")

	var err error
	if p.keepalived, err = p.planKeepalived(); err != nil {
		return err
	}

	m.address = address
	return p.applyKeepalived(m.t.Context())
}

// text returns the content of keepalived.conf, or "" if the file is missing.
func (m *keepalivedMachine) text() string {
	data, _ := os.ReadFile(m.file)
	return string(data)
}

func TestKeepalivedFollowsTheSetting(t *testing.T) {
	m := newKeepalivedMachine(t)
	must(t, m.setVirtualIP("127.0.0.100"))
	must(t, m.setVirtualIP("127.0.0.101"))

	const check = `>/run/pier/serves-pulls || PIER_CONFIG=/etc/pier/pier.yaml exec /opt/pier health'"`
	for _, want := range []string{"virtual_router_id 101", "127.0.0.101\n", check, "test -d /run/pier"} {
		if !strings.Contains(m.text(), want) {
			t.Errorf("keepalived.conf lacks %q, want it included:\n%s", want, m.text())
		}
	}
	if !slices.Equal(m.commands, []string{"enable", "reload-or-restart"}) {
		t.Errorf("systemctl got the commands %v, want enable and reload-or-restart", m.commands)
	}

	must(t, m.setVirtualIP(""))
	if m.text() != "" || !slices.Equal(m.commands, []string{"disable"}) {
		t.Errorf("without an address, systemctl got %v, want disable and no file; the file has:\n%s", m.commands, m.text())
	}
}

func TestForeignKeepalivedConfigurationIsKept(t *testing.T) {
	m := newKeepalivedMachine(t)
	must(t, m.setVirtualIP("127.0.0.100"))

	edited := strings.Replace(m.text(), "priority 50", "priority 60", 1)
	must(t, os.WriteFile(m.file, []byte(edited), 0o600))
	must(t, m.setVirtualIP("127.0.0.100"))
	wantError(t, m.setVirtualIP("127.0.0.101"), "vrrp_instance pier_127.0.0.101 {")
	wantError(t, m.setVirtualIP(""), "remove the instance pier_127.0.0.100")
	if m.text() != edited {
		t.Errorf("the manually edited keepalived.conf was modified, want it unchanged:\n%s", m.text())
	}

	const foreign = "vrrp_instance database {\n}\n"
	must(t, os.WriteFile(m.file, []byte(foreign), 0o600))
	wantError(t, m.setVirtualIP("127.0.0.100"), "has another configuration")
	must(t, m.setVirtualIP(""))
	if m.text() != foreign || len(m.commands) > 0 {
		t.Errorf("systemctl got %v, want no commands and the foreign file unchanged; the file has:\n%s", m.commands, m.text())
	}
}

func TestUnusableVirtualIPIsRefused(t *testing.T) {
	m := newKeepalivedMachine(t)
	wantError(t, m.setVirtualIP("127.0.0.1"), "own address")
	wantError(t, m.setVirtualIP("2001:db8::100"), "subnets")

	t.Setenv("PATH", "")
	wantError(t, m.setVirtualIP("127.0.0.100"), "isn't installed")

	newMachine(t, "virtual-ip=10.0.0.100/24").wantProvisionError("want an unused IP address")
	newMachine(t, "virtual-ip=10.0.0.100").wantProvisionError("must listen on all addresses")
}

func TestStorageNodesInSameSubnetInheritVirtualIP(t *testing.T) {
	for _, test := range []struct{ given, cluster, want string }{
		{"", "127.0.0.100", "127.0.0.100"},
		{"voter=false", "127.0.0.100", "127.0.0.100"},
		{"capacity=0", "127.0.0.100", ""},
		{"virtual-ip=", "127.0.0.100", ""},
		{"", "2001:db8::100", ""},
	} {
		p := &plan{Progress: io.Discard, values: values(test.given)}
		cluster := config.Values{"virtual-ip": test.cluster}

		p.inheritVirtualIP(cluster)
		must(t, inherit(p.values, cluster))
		if got := p.values["virtual-ip"]; got != test.want {
			t.Errorf("%+v: the node's virtual IP = %q, want %q", test, got, test.want)
		}
	}
}

func TestExampleMatchesWhatInitWrites(t *testing.T) {
	example, err := os.ReadFile("../../../deploy/keepalived.conf")
	must(t, err)

	check := func(mark string) string { return healthCheck("/usr/bin/pier", config.ServiceFile, "/run/pier/"+mark) }
	want := fmt.Sprintf(keepalivedTemplate, check(datadir.PullsMark), "pier",
		instanceLine("10.0.0.100"), "eth0", 100, "10.0.0.100", "test -d /run/pier", check(datadir.PushesMark))
	if !strings.HasSuffix(string(example), want) {
		t.Errorf("deploy/keepalived.conf must end with:\n%s", want)
	}
}

func TestHealthCheckAsksTheNodeUnlessItFindsAMark(t *testing.T) {
	mark := filepath.Join(t.TempDir(), "mark")
	script := healthCheck("echo", "pier.yaml", mark)

	wantAsked := func(when string, want bool) {
		t.Helper()

		output, err := exec.CommandContext(t.Context(), "/bin/sh", "-c", script).Output()
		if asked := string(output) == "health\n"; err != nil || asked != want {
			t.Errorf("%s, the check has run the program: %t (%v), want %t", when, asked, err, want)
		}
	}

	wantAsked("without a mark", true)
	must(t, os.WriteFile(mark, []byte("ready"), 0o600))
	wantAsked("with a mark", false)
	wantAsked("after the mark was taken", true)
}
