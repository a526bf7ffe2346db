package setup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"slices"
	"time"

	"pier/internal/cafile"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/shell"
)

// mirrorReport is what the nodes say about the registries that they are to mirror.
type mirrorReport struct {
	// prefixes holds the prefix of each registry's repositories in Pier, if a node has named it. An empty prefix means
	// that the repositories keep their names.
	prefixes map[string]string
	// warnings lists the problems that would keep clients from using the nodes as mirrors. Such problems are easy to
	// miss, because clients silently fall back to the original registry.
	warnings []string
}

// probeMirrors asks each node about each registry.
func probeMirrors(ctx context.Context, nodes []endpoint, registries []string) mirrorReport {
	report := mirrorReport{prefixes: make(map[string]string)}
	needsLogin := make(map[string]bool)

	for _, n := range nodes {
		for _, registry := range registries {
			resp, err := n.probeMirror(ctx, registry)
			if err != nil {
				report.warn("%s doesn't answer", n.address)
				break
			}
			_ = resp.Body.Close()

			if resp.Header.Get("OCI-Namespace") == "" {
				report.warn("%s is not an upstream; `pier upstream add %s` adds it", registry, shell.Quote(registry))
				continue
			}

			if prefix, ok := parsePrefix(resp.Header.Get(model.HeaderMirrorPrefix)); ok {
				report.prefixes[registry] = prefix
			}
			if resp.StatusCode == http.StatusUnauthorized {
				needsLogin[registry] = true
			}
		}
	}

	for registry := range needsLogin {
		report.warn("some clients don't send their Pier credentials to a mirror; "+
			"unless anonymous pulls are already allowed, %s", report.grantAdvice(registry))
	}

	slices.Sort(report.warnings)
	report.warnings = slices.Compact(report.warnings)
	return report
}

func (r *mirrorReport) warn(format string, args ...any) {
	r.warnings = append(r.warnings, fmt.Sprintf(format, args...))
}

// parsePrefix validates the value of model.HeaderMirrorPrefix, which ends up in a file and in a command to copy.
func parsePrefix(value string) (string, bool) {
	if value == "/" {
		return "", true
	}

	prefix, err := oci.ParseRepo(value)
	return string(prefix), err == nil
}

// grantAdvice says how to allow anonymous pulls from a mirrored registry. Without a prefix it names no pattern, because
// ** would also publish all other repositories.
func (r *mirrorReport) grantAdvice(registry string) string {
	if prefix := r.prefixes[registry]; prefix != "" {
		return fmt.Sprintf("run `pier access grant anonymous pull '%s/**'`", prefix)
	}

	return fmt.Sprintf("run `pier access grant anonymous pull PATTERN` for the repositories that Pier mirrors from %s; "+
		"`pier upstream ls` shows their prefix, if they have one", registry)
}

// probeMirror sends the first request that a client would make when using the node as a mirror of the registry. The
// caller must close the response's body, and can't read it.
func (e endpoint) probeMirror(ctx context.Context, registry string) (*http.Response, error) {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{}}
	if e.ca != nil {
		transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		if err := cafile.AddTo(transport.TLSClientConfig.RootCAs, string(e.ca)); err != nil {
			return nil, err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.url()+"/"+registry+"/v2/", nil)
	if err != nil {
		return nil, err
	}

	return transport.RoundTrip(req)
}
