package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
)

const fileHeader = "# Written by `pier setup`. `pier setup --undo` removes this file, unless you edit it.\n"

// mirrorConfig generates the configuration that makes container tools pull from other registries through Pier.
type mirrorConfig struct {
	registries []string
	// nodes lists the nodes in the order in which clients try them.
	nodes []endpoint
}

// orderFor sorts the nodes into an order that is stable for one machine but differs between machines. That spreads the
// pulls of many machines over all nodes.
func orderFor(machine string, nodes []endpoint) []endpoint {
	rank := func(n endpoint) string { return checksum([]byte(machine + " " + n.address)) }
	return slices.SortedFunc(slices.Values(nodes), func(a, b endpoint) int { return strings.Compare(rank(a), rank(b)) })
}

func (m mirrorConfig) files() (files []clientFile) {
	for _, registry := range m.registries {
		files = append(files,
			clientFile{"containerd", "/etc/containerd/certs.d/" + registry + "/hosts.toml", m.hostsTOML()},
			clientFile{"Docker 29", "/etc/docker/certs.d/" + registry + "/hosts.toml", m.hostsTOML()})
	}
	return append(files,
		clientFile{"Podman, Buildah, Skopeo, CRI-O", "/etc/containers/registries.conf.d/50-pier.conf", m.registriesConf()},
		clientFile{"k3s", "/etc/rancher/k3s/registries.yaml", m.registriesYAML()})
}

// hostsTOML returns the hosts.toml file for containerd and Docker. It leaves out the "referrers" capability, which
// would make containerd 1.6 ignore the whole file.
func (m mirrorConfig) hostsTOML() []byte {
	b := []byte(fileHeader)
	for _, n := range m.nodes {
		b = fmt.Appendf(b, "\n[host.%q]\n  capabilities = [\"pull\", \"resolve\"]\n  dial_timeout = \"1s\"\n", n.url())
		if n.ca != nil {
			b = fmt.Appendf(b, "  ca = %q\n", installedPath(n.address))
		}
	}
	return b
}

// registriesConf returns the registries.conf file for Podman, Buildah, Skopeo and CRI-O.
func (m mirrorConfig) registriesConf() []byte {
	b := []byte(fileHeader)
	for _, registry := range m.registries {
		b = fmt.Appendf(b, "\n[[registry]]\nlocation = %q\n", registry)
		for _, n := range m.nodes {
			b = fmt.Appendf(b, "\n[[registry.mirror]]\nlocation = %q\n", n.address+"/"+pathName(registry))
			if n.plain {
				b = append(b, "insecure = true\n"...)
			}
		}
	}
	return b
}

// pathName turns a registry's host and port into a segment of a repository name, which can't contain a colon.
func pathName(registry string) string {
	return strings.ReplaceAll(registry, ":", "-")
}

// registriesYAML returns the registries.yaml file for k3s.
func (m mirrorConfig) registriesYAML() []byte {
	b := []byte(fileHeader + "mirrors:\n")
	for _, registry := range m.registries {
		b = fmt.Appendf(b, "  %q:\n    endpoint: %s\n", registry, m.list(endpoint.url))
	}

	title := "configs:\n"
	for _, n := range m.nodes {
		if n.ca != nil {
			b = fmt.Appendf(b, "%s  %q:\n    tls:\n      ca_file: %q\n", title, n.address, installedPath(n.address))
			title = ""
		}
	}

	return b
}

// list formats one string per node as an array, in a syntax that is valid in JSON, TOML and YAML.
func (m mirrorConfig) list(item func(endpoint) string) string {
	var items []string
	for _, n := range m.nodes {
		items = append(items, strconv.Quote(item(n)))
	}
	return "[" + strings.Join(items, ", ") + "]"
}

// printHints prints the steps that the user must do by hand. pier doesn't edit files such as daemon.json, because they
// also contain unrelated settings.
func (m mirrorConfig) printHints(out io.Writer, mirrorPort uint16) {
	fmt.Fprintln(out, "\nPodman needs no more than its file. Restart k3s or CRI-O.")

	// If any node has a CA certificate, installCAs has already printed the hint for containerd.
	hasCA := slices.ContainsFunc(m.nodes, func(n endpoint) bool { return n.ca != nil })
	if !hasCA {
		fmt.Fprintln(out, containerdHint)
	}

	if slices.Contains(m.registries, "docker.io") {
		m.printDockerHint(out, mirrorPort)
	}

	m.printBuildKitHint(out)
}

func (m mirrorConfig) printDockerHint(out io.Writer, mirrorPort uint16) {
	var mirrors, note string
	if mirrorPort == 0 {
		mirrors = m.list(func(n endpoint) string { return n.url() + "/docker.io" })
		note = "Before 24.0.8, Docker accepts no path there: start the nodes with --mirror-listen, and add --mirror-port.\n"
	} else {
		mirrors = mirrorConfig{nodes: atPort(m.nodes, mirrorPort)}.list(endpoint.url)
	}

	fmt.Fprintf(out, `
For Docker without containerd's image store, add this to /etc/docker/daemon.json, and restart it:
  "registry-mirrors": %s
%s`, mirrors, note)
}

func (m mirrorConfig) printBuildKitHint(out io.Writer) {
	fmt.Fprintln(out, "\nFor BuildKit, add this to buildkitd.toml:")

	addresses := m.list(func(n endpoint) string { return n.address })
	for _, registry := range m.registries {
		fmt.Fprintf(out, "  [registry.%q]\n    mirrors = %s\n", registry, addresses)
	}

	for _, n := range m.nodes {
		if n.plain {
			fmt.Fprintf(out, "  [registry.%q]\n    http = true\n", n.address)
		} else if n.ca != nil {
			fmt.Fprintf(out, "  [registry.%q]\n    ca = [%q]\n", n.address, installedPath(n.address))
		}
	}
}
