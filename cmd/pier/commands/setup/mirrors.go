package setup

import (
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	"pier/cmd/pier/cli"
	"pier/images/remote"
)

const fileHeader = "# Written by `pier setup`. `pier setup --undo` removes this file, unless you edit it.\n"

// noFallbackMarker begins a comment that names a registry. Later runs recognize --no-fallback by it.
const noFallbackMarker = "# No fallback to "

const (
	containerdHostsDir = "/etc/containerd/certs.d"
	dockerHostsDir     = "/etc/docker/certs.d"
	registriesConfPath = "/etc/containers/registries.conf.d/50-pier.conf"
)

// mirrorConfig generates the configuration that makes container tools pull from other registries through Pier.
type mirrorConfig struct {
	registries []string
	// prefixes holds the prefixes that the nodes have named; see mirrorReport.
	prefixes map[string]string
	// nodes lists the nodes in the order in which clients try them.
	nodes []endpoint
	// noFallback keeps clients from contacting the registries themselves.
	noFallback bool
}

// orderFor sorts the nodes into an order that is stable for one machine but differs between machines. That spreads the
// pulls of many machines over all nodes.
func orderFor(machine string, nodes []endpoint) []endpoint {
	rank := func(n endpoint) string { return checksum([]byte(machine + " " + n.address)) }
	return slices.SortedFunc(slices.Values(nodes), func(a, b endpoint) int { return strings.Compare(rank(a), rank(b)) })
}

func hostsPath(dir, registry string) string {
	return dir + "/" + registry + "/hosts.toml"
}

// pullOnly keeps pushes away from a host. It leaves out the "referrers" capability, for which containerd 1.6 and Docker
// before 29.1 would ignore the whole file.
const pullOnly = "  capabilities = [\"pull\", \"resolve\"]\n"

// hostsTOML returns the hosts.toml file for containerd or Docker, depending on dir. neighbors lists the files in the
// registry's directory.
func (m mirrorConfig) hostsTOML(dir, registry string, neighbors []string) []byte {
	b := []byte(fileHeader)
	capabilities := pullOnly
	certificates := certificateSettings(neighbors)

	switch {
	case m.noFallback:
		// The server is tried last, in place of the registry. Its node is listed as a host too, because containerd 1.6
		// ignores a file without hosts. No host has the "referrers" capability, so Docker asks Pier for fallback tags.
		b = fmt.Appendf(b, "\n%s%s\nserver = %q\n", noFallbackMarker, registry, m.nodes[0].url())
		b = append(b, pullOnly+m.nodes[0].hostSettings()...)

	case dir == dockerHostsDir && !cli.IsLoopback(registry): // Docker has its own TLS rules for a local registry.
		// Docker 29 fails if it can't look up referrers, so it has to ask Pier. A host without a list has all the
		// capabilities that the client knows. Those include pushes, but a push only ever goes to the first such host.
		capabilities = ""
		b = append(b, certificates...)
		b = fmt.Appendf(b, "\n# Keep this host first, so that pushes go to the registry itself.\n")
		b = fmt.Appendf(b, "[host.%q]\n  capabilities = [\"push\"]\n%s", registryURL(registry), certificates)

	default:
		b = append(b, certificates...)
	}

	for _, n := range m.nodes {
		b = fmt.Appendf(b, "\n[host.%q]\n%s%s", n.url(), capabilities, n.hostSettings())
	}
	return b
}

// registryURL returns the URL at which Docker reaches a registry on another machine.
func registryURL(registry string) string {
	if registry == "docker.io" {
		return "https://registry-1.docker.io"
	}
	return "https://" + registry
}

// hostSettings returns the settings in hosts.toml for connecting to a node.
func (e endpoint) hostSettings() string {
	settings := "  dial_timeout = \"1s\"\n"
	if e.ca != nil {
		settings += fmt.Sprintf("  ca = %q\n", cli.InstalledPath(e.address))
	}
	return settings
}

// certificateSettings returns the settings that keep a registry's CA and client certificates in use. containerd finds
// these files by their extensions only if there is no hosts.toml.
func certificateSettings(files []string) string {
	var cas, clients []string
	for _, file := range files {
		stem, isClient := strings.CutSuffix(file, ".cert")
		switch {
		case strings.HasSuffix(file, ".crt"):
			cas = append(cas, strconv.Quote(file))
		case isClient && slices.Contains(files, stem+".key"):
			clients = append(clients, fmt.Sprintf("[%q, %q]", file, stem+".key"))
		case isClient:
			clients = append(clients, fmt.Sprintf(`[%q, ""]`, file))
		}
	}

	var settings string
	if len(cas) > 0 {
		settings += "ca = [" + strings.Join(cas, ", ") + "]\n"
	}
	if len(clients) > 0 {
		settings += "client = [" + strings.Join(clients, ", ") + "]\n"
	}
	return settings
}

// registriesConf returns the registries.conf file for Podman, Buildah, Skopeo and CRI-O.
func (m mirrorConfig) registriesConf(registries []string) []byte {
	b := []byte(fileHeader)
	for _, registry := range registries {
		b = fmt.Appendf(b, "\n[[registry]]\nlocation = %q\n%s", registry, m.tableSettings(registry))
	}
	return b
}

// tableSettings returns the settings for a registry's table in registries.conf.
func (m mirrorConfig) tableSettings(registry string) []byte {
	var b []byte
	if m.noFallback {
		// Blocking a registry doesn't block its mirrors.
		b = fmt.Appendf(b, "%s%s\nblocked = true\n", noFallbackMarker, registry)
	}

	for _, n := range m.nodes {
		b = fmt.Appendf(b, "\n[[registry.mirror]]\nlocation = %q\n", path.Join(n.address, m.prefixOf(registry)))
		if n.plain {
			b = append(b, "insecure = true\n"...)
		}
	}
	return b
}

// prefixOf returns the prefix of a registry's repositories in Pier. Podman needs it, because it doesn't tell a mirror
// which registry it means. If no node has named the prefix, prefixOf assumes the default.
func (m mirrorConfig) prefixOf(registry string) string {
	if prefix, ok := m.prefixes[registry]; ok {
		return prefix
	}
	return remote.Name(registry).LocalPrefix()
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
			b = fmt.Appendf(b, "%s  %q:\n    tls:\n      ca_file: %q\n", title, n.address, cli.InstalledPath(n.address))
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
func (m mirrorConfig) printHints(machine *clientFiles, mirrorPort uint16) {
	out := machine.out
	if machine.wantsHintFor("k3s") {
		fmt.Fprintln(out, "Restart k3s.")
	}
	if machine.wantsHintFor("crio") {
		fmt.Fprintln(out, "Restart CRI-O.")
	}

	// If any node has a CA certificate, installCAs has already printed the hint for containerd.
	hasCA := slices.ContainsFunc(m.nodes, func(n endpoint) bool { return n.ca != nil })
	if !hasCA && machine.wantsHintFor("containerd") {
		fmt.Fprintln(out, containerdHint)
	}

	if slices.Contains(m.registries, "docker.io") && machine.wantsHintFor("docker", "dockerd") {
		m.printDockerHint(out, mirrorPort)
	}

	if machine.wantsHintFor("buildkitd", "buildctl") {
		m.printBuildKitHint(out)
	}

	if m.noFallback {
		fmt.Fprint(out, noFallbackHint)
	} else {
		fmt.Fprint(out, fallbackHint)
	}
}

const fallbackHint = `
Clients fall back to the original registry when Pier is down or refuses an image, such as an unsigned one.
To prevent that, add --no-fallback.
`

const noFallbackHint = `
With these files, containerd, Podman, Buildah, Skopeo and CRI-O don't fall back to the mirrored registries, and
can't push to them. That stays so until you run this command with --undo.
Skopeo can't list tags through a mirror: use "skopeo inspect --no-tags", or put Pier's address into the image name.
k3s falls back unless you start it with --disable-default-registry-endpoint.
Docker's registry-mirrors and BuildKit always fall back; block the registries in your firewall to stop them.
`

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
			fmt.Fprintf(out, "  [registry.%q]\n    ca = [%q]\n", n.address, cli.InstalledPath(n.address))
		}
	}
}
