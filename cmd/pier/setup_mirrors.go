package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
)

const fileHeader = "# Written by `pier setup`. `pier setup --undo` removes this file, unless you edit it.\n"

// mirrorConfig makes the configuration of clients that pull the images of other registries through Pier.
type mirrorConfig struct {
	registries []string
	nodes      []endpoint // in the order in which to try them
}

// orderFor returns the nodes in an order that is always the same for one machine, and differs between machines.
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

// hostsTOML has no capability "referrers", since containerd 1.6 then ignores the whole file.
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

// pathName returns a registry's name as a part of an image's name, which can't have a colon.
func pathName(registry string) string { return strings.ReplaceAll(registry, ":", "-") }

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

// list returns an array with a string for each node. It is valid in JSON, TOML and YAML.
func (m mirrorConfig) list(item func(endpoint) string) string {
	var items []string
	for _, n := range m.nodes {
		items = append(items, strconv.Quote(item(n)))
	}
	return "[" + strings.Join(items, ", ") + "]"
}

// printHints prints the lines for files that have other settings too.
func (m mirrorConfig) printHints(out io.Writer, mirrorPort uint16) {
	fmt.Fprintln(out, "\nPodman needs no more than its file. Restart k3s or CRI-O.")
	if !slices.ContainsFunc(m.nodes, func(n endpoint) bool { return n.ca != nil }) {
		fmt.Fprintln(out, containerdHint)
	}
	if slices.Contains(m.registries, "docker.io") {
		mirrors, note := mirrorConfig{nodes: atPort(m.nodes, mirrorPort)}.list(endpoint.url), ""
		if mirrorPort == 0 {
			mirrors = m.list(func(n endpoint) string { return n.url() + "/docker.io" })
			note = "Before 24.0.8, Docker accepts no path there: start the nodes with --mirror-listen, and add --mirror-port.\n"
		}
		fmt.Fprintf(out, `
For Docker without containerd's image store, add this to /etc/docker/daemon.json, and restart it:
  "registry-mirrors": %s
%s`, mirrors, note)
	}
	fmt.Fprintln(out, "\nFor BuildKit, add this to buildkitd.toml:")
	for _, registry := range m.registries {
		fmt.Fprintf(out, "  [registry.%q]\n    mirrors = %s\n", registry,
			m.list(func(n endpoint) string { return n.address }))
	}
	for _, n := range m.nodes {
		if n.plain {
			fmt.Fprintf(out, "  [registry.%q]\n    http = true\n", n.address)
		} else if n.ca != nil {
			fmt.Fprintf(out, "  [registry.%q]\n    ca = [%q]\n", n.address, installedPath(n.address))
		}
	}
}
