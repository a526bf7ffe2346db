package main

import (
	"fmt"
	"strings"

	"pier/test/kit/testca"
)

// program describes how to run a registry.
type program struct {
	name, binary string
	// start is a shell script that starts one node in an empty directory. It can use $BINARY, $IP, $PORT, $ADDR (which is
	// $IP:$PORT) and $KEYS (the directory with the logs and the files of writeKeys). In a cluster, $NODE is the node's
	// name, and $JOIN lists port 7000 of all nodes.
	start string
	layout
	// ca is the PEM-encoded issuer of the registry's certificate. It is empty if the registry serves plain HTTP.
	ca string
	// tokens is nil if the registry requires no authentication.
	tokens tokenSource
	// readOnly is set if the registry doesn't accept pushes.
	readOnly bool
	// minioCA issues the certificate of the MinIO servers that hold the registry's data. It is nil without MinIO.
	minioCA *testca.Pair
}

func (p program) isOnMinIO() bool { return p.minioCA != nil }

// layout describes the nodes of a registry. The first node of a cluster is its leader.
type layout struct {
	nodes int
	// distant puts each node in its own zone, and the last node behind a slow link; see network.go.
	distant bool
	// onlyFirst sends all requests to the first node.
	onlyFirst bool
}

var (
	singleNode = layout{nodes: 1}
	threeNodes = layout{nodes: 3}
)

// programs returns Pier, followed by the programs to compare it with, all with TLS and tokens. If old is the path of an
// earlier build, Pier is compared with that build. If old is empty, Pier is compared with the other registries, and the
// layout must be singleNode or threeNodes.
func (k keys) programs(pier, old string, nodes layout) []program {
	if old != "" {
		return k.builds(pier, old, nodes)
	}

	// No registry logs requests.
	current := k.pier("pier", pier, nodes)
	current.start += " --access-log=false"

	if nodes == threeNodes {
		withRedirects := k.distributionOnMinIO("redirect-on", true)
		withoutRedirects := k.distributionOnMinIO("redirect-off", false)
		return []program{current, withRedirects, withoutRedirects}
	}
	return []program{current, k.distributionWithTokens(), k.zot("zot", false), k.zot("zot-commit", true)}
}

// builds returns Pier and, unless old is empty, its earlier build.
func (k keys) builds(pier, old string, nodes layout) []program {
	all := []program{k.pier("pier", pier, nodes)}
	if old != "" {
		all = append(all, k.pier("old", old, nodes))
	}
	return all
}

// pier returns Pier with TLS and tokens.
func (k keys) pier(name, binary string, nodes layout) program {
	script := `exec "$BINARY" serve --data-dir data --listen $ADDR --tls-cert "$KEYS/crt" --tls-key "$KEYS/key" \
		--admin-user ` + adminUser + ` --admin-password-file "$KEYS/password"`

	if nodes.nodes == 1 {
		script += " --cluster-listen 127.0.0.1:0"
	} else {
		script += ` --name $NODE --cluster-listen $IP:7000 --join $JOIN --cluster-secret-file "$KEYS/secret"`
		script += fmt.Sprint(" --bootstrap-expect ", nodes.nodes)
	}
	if nodes.distant {
		script += " --zone $NODE"
	}

	return program{name: name, binary: binary, start: script, layout: nodes, ca: k.ca.PEM(), tokens: requestToken}
}

// zot returns zot with TLS and tokens, and without its default debug log. With commit, zot syncs the files that it
// writes, as Pier does. Deduplication and garbage collection stay on, because Pier does both too.
func (k keys) zot(name string, commit bool) program {
	script := fmt.Sprintf(`
		echo '{
			"storage": {"rootDirectory": "data", "commit": %t},
			"http": {
				"address": "127.0.0.1", "port": "'$PORT'",
				"tls": {"cert": "'$KEYS'/crt", "key": "'$KEYS'/key"},
				"auth": {"bearer": {"realm": "https://'$ADDR'/token", "service": %q, "cert": "'$KEYS'/ca"}}
			},
			"log": {"level": "warn"}
		}' >config.json
		exec "$BINARY" serve config.json`, commit, tokenService)

	return program{name: name, binary: "zot", start: script, layout: singleNode, ca: k.ca.PEM(), tokens: k.signToken}
}

// distributionWithTokens returns distribution with TLS and tokens, and without request logging.
func (k keys) distributionWithTokens() program {
	p := k.distribution(`log: {level: warn, accesslog: {disabled: true}},
		auth: {token: {realm: 'https://$ADDR/token', service: ` + tokenService + `, issuer: ` + tokenService + `,
			rootcertbundle: $KEYS/ca}}`)
	p.tokens = k.signToken
	return p
}

// distribution is like distributionWith, but turns on TLS.
func (k keys) distribution(section string) program {
	p := distributionWith(section)
	p.start = strings.Replace(p.start, "addr: $ADDR", "addr: $ADDR, tls: {certificate: $KEYS/crt, key: $KEYS/key}", 1)
	p.ca = k.ca.PEM()
	return p
}

// distributionWith returns distribution with additional top-level sections, in YAML's flow style.
func distributionWith(section string) program {
	p := distributionProgram()
	p.start = strings.Replace(p.start, "version: 0.1,", "version: 0.1, "+section+",", 1)
	return p
}

// pierProgram returns a single node of Pier, with plain HTTP and without authentication.
func pierProgram(name, binary string) program {
	script := `exec "$BINARY" serve --data-dir data --listen $ADDR --cluster-listen 127.0.0.1:0`
	return program{name: name, binary: binary, start: script, layout: singleNode}
}

// distributionProgram returns distribution, with plain HTTP and without authentication.
func distributionProgram() program {
	return program{name: "distribution", binary: "registry", layout: singleNode, start: `
		echo "{version: 0.1, http: {addr: $ADDR}," \
			"storage: {cache: {blobdescriptor: inmemory}, filesystem: {rootdirectory: data}}}" >config
		OTEL_TRACES_EXPORTER=none exec "$BINARY" serve config`}
}
