package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/cmd/pier/datadir"
	"pier/internal/disk"
)

// keepalivedHeader begins each keepalived.conf that `pier init` writes, and is followed by the checksum of the rest.
// The checksum shows whether someone has edited the file, even if another version of Pier has written it.
// deploy/package/preremove verifies it too.
const keepalivedHeader = "# Written by `pier init`, which leaves this file alone once you edit it. Checksum: "

// keepalivedTemplate configures keepalived. Its arguments are the health check for pulls, the user that runs the
// checks, the instance's first line, the network interface, the router ID, the virtual IP address, the presence test,
// and the health check for pushes.
//
// The health checks only raise a node's priority, so some node holds the address even if all of them time out. One
// failed check doesn't move the address, because a better node takes over only after three advertisements. Only the
// presence test makes a machine give up, and it depends neither on the node's load nor on its configuration file.
const keepalivedTemplate = `global_defs {
  enable_script_security
}

# The address goes to a node that accepts pushes. If there is none, it goes to a node that serves pulls.
# A ready node keeps refilling the files that these checks empty, which spares them the start of a large program.
vrrp_script pier_pulls {
  script "/bin/sh -c '%[1]s'"
  user %[2]s
  interval 1
  timeout 3
  weight 100
}
vrrp_script pier_pushes {
  script "/bin/sh -c '%[8]s --push'"
  user %[2]s
  interval 1
  timeout 3
  weight 50
}

# A machine without Pier never holds the address.
vrrp_script pier_present {
  script "/bin/sh -c '%[7]s'"
  user %[2]s
  interval 1
  timeout 30
}

%[3]s
  version 3
  interface %[4]s
  virtual_router_id %[5]d # This number must be the same on all nodes, and unique in the network.
  priority 50
  advert_int 0.5
  virtual_ipaddress {
    %[6]s
  }
  track_script {
    pier_pulls
    pier_pushes
    pier_present
  }
}
`

// instanceLine returns the line with which the configuration for a virtual IP address begins.
func instanceLine(address string) string { return "vrrp_instance pier_" + address + " {" }

func withChecksum(body string) string {
	return keepalivedHeader + digest.FromString(body).Encoded()[:16] + "\n" + body
}

// keepalivedPlan says what to do with keepalived's configuration. The zero value leaves keepalived alone.
type keepalivedPlan struct {
	path string
	text string // the new content of the file, or "" to remove it
}

// inheritVirtualIP removes the virtual IP address from the cluster's settings unless this node should share it.
func (p *plan) inheritVirtualIP(settings map[string]string) {
	address := settings["virtual-ip"]
	if address == "" || p.values.Has("virtual-ip") {
		return
	}

	own, _ := p.values.Config()
	if _, err := interfaceFor(address); err != nil || isCache(own) {
		p.report("this node doesn't share the virtual IP address %s, which is for storage nodes in its subnet", address)
		delete(settings, "virtual-ip")
	}
}

// planKeepalived decides what to do with keepalived's configuration. It returns an error if the file would have to
// change, but `pier init` hasn't written it or someone has edited it.
func (p *plan) planKeepalived() (keepalivedPlan, error) {
	address := p.cfg.VirtualIP
	former := p.existing.values["virtual-ip"]
	if address == "" && former == "" {
		return keepalivedPlan{}, nil
	}

	path := cmp.Or(p.Service.KeepalivedFile, filepath.Join(filepath.Dir(p.File), "keepalived.conf"))
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return keepalivedPlan{}, err
	}

	current := string(data)
	_, currentBody, _ := strings.Cut(current, "\n")
	isOurs := current == withChecksum(currentBody)

	if address == "" {
		switch {
		case isOurs:
			return keepalivedPlan{path: path}, nil
		case strings.Contains(current, instanceLine(former)):
			return keepalivedPlan{}, fmt.Errorf("%s has been edited, so `pier init` doesn't change it; remove the "+
				"instance pier_%s from it, reload keepalived, and run this command again", path, former)
		}
		return keepalivedPlan{}, nil
	}

	body, err := p.keepalivedConfig()
	if err != nil {
		return keepalivedPlan{}, fmt.Errorf("virtual-ip: %w; to do without the address, add --virtual-ip ''", err)
	}

	switch {
	case isOurs || current == "":
		return keepalivedPlan{path: path, text: withChecksum(body)}, nil
	case strings.Contains(current, instanceLine(address)):
		return keepalivedPlan{}, nil
	}

	return keepalivedPlan{}, fmt.Errorf("%s has another configuration, which `pier init` doesn't change; move the file "+
		"away, or add these lines to it and reload keepalived; then run this command again:\n\n%s", path, body)
}

// keepalivedConfig checks that this machine can hold the virtual IP address, and returns the configuration for that.
func (p *plan) keepalivedConfig() (string, error) {
	address := p.cfg.VirtualIP
	device, err := interfaceFor(address)
	if err != nil {
		return "", err
	}

	if p.foundsCluster() && isInUse(net.JoinHostPort(address, portOf(p.cfg.Listen))) {
		return "", fmt.Errorf("another machine already has the address %s", address)
	}
	if _, err := exec.LookPath("keepalived"); err != nil {
		return "", errors.New("keepalived isn't installed; install it, as with `apt install keepalived`")
	}

	account := p.Service.User
	if account == nil {
		if account, err = user.Current(); err != nil {
			return "", err
		}
	}

	// The node's user may have no access to the binary that is running now.
	self, _ := os.Executable()
	program := cmp.Or(p.Service.Program, self)
	runtimeDir := datadir.RuntimeDir(p.Service.RuntimeDir, p.cfg.Name)

	for _, path := range []string{program, p.File, runtimeDir} {
		if strings.ContainsAny(path, " \t\n\"'`\\$#!=&|;<>(){}[]*?~") {
			return "", fmt.Errorf("keepalived needs paths without spaces or special characters, not %q", path)
		}
	}

	// All nodes derive the same ID, and two registries in a subnet of the usual size get different ones.
	routerID := max(net.ParseIP(address)[net.IPv6len-1], 1)

	presenceTest := "test -x " + program
	if p.Service.RuntimeDir != "" {
		presenceTest = "test -d " + p.Service.RuntimeDir
	}

	pullCheck := healthCheck(program, p.File, filepath.Join(runtimeDir, datadir.PullsMark))
	pushCheck := healthCheck(program, p.File, filepath.Join(runtimeDir, datadir.PushesMark))

	return fmt.Sprintf(keepalivedTemplate, pullCheck, account.Username, instanceLine(address),
		device, routerID, address, presenceTest, pushCheck), nil
}

// healthCheck returns the shell script with which keepalived checks a node. It uses only the shell's own commands as
// long as it finds the node's mark, which cmd/pier/node/keepalived.go explains. It names the configuration file,
// because the data may move.
func healthCheck(program, configFile, mark string) string {
	return fmt.Sprintf("test -s %s && true >%[1]s || PIER_CONFIG=%s exec %s health", mark, configFile, program)
}

// interfaceFor returns the name of the network interface in whose subnet a virtual IP address lies.
func interfaceFor(address string) (string, error) {
	ip := net.ParseIP(address)
	devices, _ := net.Interfaces()

	for _, device := range devices {
		addresses, _ := device.Addrs()
		for _, own := range addresses {
			subnet, ok := own.(*net.IPNet)
			if !ok || !subnet.Contains(ip) {
				continue
			}

			// keepalived adds the virtual address without a subnet.
			if ones, bits := subnet.Mask.Size(); ones == bits {
				continue
			}
			if subnet.IP.Equal(ip) {
				return "", fmt.Errorf("%s is this machine's own address; choose an unused one", address)
			}

			return device.Name, nil
		}
	}

	return "", fmt.Errorf("%s isn't in any of this machine's subnets", address)
}

// isInUse reports whether a machine accepts or refuses a connection to the address. It misses a machine whose firewall
// drops the attempt.
func isInUse(address string) bool {
	conn, err := net.DialTimeout("tcp", address, time.Second)
	if err != nil {
		return errors.Is(err, syscall.ECONNREFUSED)
	}

	_ = conn.Close()
	return true
}

// applyKeepalived writes or removes keepalived's configuration, and makes the service follow.
func (p *plan) applyKeepalived(ctx context.Context) error {
	path := p.keepalived.path
	if path == "" {
		return nil
	}

	if p.keepalived.text == "" {
		if err := p.controlKeepalived(ctx, "disable --now keepalived"); err != nil {
			return err
		}

		p.report("removing %s", path)
		return os.Remove(path)
	}

	if err := disk.CreatePublicDir(filepath.Dir(path)); err != nil {
		return err
	}
	if err := (configFile{path: path}).write(path, p.keepalived.text); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	p.report("wrote %s", path)

	return p.controlKeepalived(ctx, "enable keepalived", "reload-or-restart keepalived")
}

// controlKeepalived runs systemctl commands, unless starting services is left to the user.
func (p *plan) controlKeepalived(ctx context.Context, commands ...string) error {
	if p.Service.Systemctl == nil || p.NoStart {
		p.report("start, reload or stop keepalived yourself, so that it follows %s", p.keepalived.path)
		return nil
	}

	return p.Service.control(ctx, "keepalived", commands...)
}
