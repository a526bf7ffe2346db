package html

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	"pier/internal/shell"
)

// Connect is the page that explains how to set up a client, log in and push.
type Connect struct {
	// Client is the ID of the chosen tab. Any other value selects the first tab.
	Client string
	// Host is the registry's host with an optional port. It must satisfy client.IsRegistryHost.
	Host string
	// Plain is true if clients reach the registry without TLS.
	Plain bool
	// Fingerprint identifies the cluster's CA. It is empty if clients don't need that CA.
	Fingerprint string
	// WrongName is true if the certificate from that CA doesn't cover Host.
	WrongName bool
	// Repository is a name that the visitor may push to. If it is empty, the commands have a placeholder.
	Repository string
}

// CACertificate is a Body that the browser saves as a PEM file.
type CACertificate []byte

func (Connect) page() string       { return "connect" }
func (CACertificate) page() string { return "" }

// ClientTab is a tab of the Connect page. Its title is a product's name, and isn't translated.
type ClientTab struct{ ID, Title string }

// Tabs returns the clients for which the page has steps.
func (Connect) Tabs() []ClientTab {
	return []ClientTab{
		{"docker", "Docker (Linux)"},
		{"macos", "Docker Desktop (macOS)"},
		{"windows", "Docker Desktop (Windows)"},
		{"podman", "Podman"},
		{"buildx", "buildx"},
		{"buildctl", "buildctl"},
		{"kubernetes", "Kubernetes"},
	}
}

// Tab returns the ID of the tab to show.
func (c Connect) Tab() string {
	for _, tab := range c.Tabs() {
		if tab.ID == c.Client {
			return tab.ID
		}
	}
	return c.Tabs()[0].ID
}

// URL returns the registry's base URL.
func (c Connect) URL() string {
	if c.Plain {
		return "http://" + c.Host
	}
	return "https://" + c.Host
}

// Address returns the host with its port, even if that is the default port.
func (c Connect) Address() string {
	if _, _, err := net.SplitHostPort(c.Host); err == nil {
		return c.Host
	}
	if c.Plain {
		return c.Host + ":80"
	}
	return c.Host + ":443"
}

// Registry returns the first part of an image name.
func (c Connect) Registry() string { return RegistryName(c.Host, c.Plain) }

// RegistryName returns the first part of the image names of a registry at host, which has no TLS if isPlain is set.
// Clients would take a host without a dot or a port for an account on Docker Hub, and push there.
func RegistryName(host string, isPlain bool) string {
	if strings.Contains(host, ".") {
		return host
	}
	return Connect{Host: host, Plain: isPlain}.Address()
}

// Image returns the full name of the example image.
func (c Connect) Image() string {
	return c.Registry() + "/" + cmp.Or(c.Repository, "REPOSITORY") + ":test"
}

// WindowsFolder returns the name of the registry's folder in certs.d on Windows, where Docker omits the colons.
func (c Connect) WindowsFolder() string { return strings.ReplaceAll(c.Registry(), ":", "") }

// Word joins parts into one argument of a shell command.
func (Connect) Word(parts ...string) string { return shell.Quote(strings.Join(parts, "")) }

// Unless returns the start of a shell command that runs only if a TOML file doesn't name the registry yet. A client
// refuses to start if its configuration has the same table twice.
func (c Connect) Unless(file string) string {
	return fmt.Sprintf(`grep -qsF -e '"%s"' -e '"%s"' %s || `, c.Registry(), c.URL(), c.Word(file))
}
