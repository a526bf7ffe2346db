package setup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// mirrorWarnings probes the nodes, and returns the problems that would keep clients from using them as mirrors of the
// registries. Such problems are easy to miss, because clients silently fall back to the original registry.
func mirrorWarnings(ctx context.Context, nodes []endpoint, registries []string) []string {
	var warnings []string

	for _, n := range nodes {
		for _, registry := range registries {
			resp, err := n.probeMirror(ctx, registry)
			if err != nil {
				warnings = append(warnings, n.address+" doesn't answer")
				break
			}
			_ = resp.Body.Close()

			switch {
			case resp.Header.Get("OCI-Namespace") == "":
				warnings = append(warnings, fmt.Sprintf("%s is not an upstream; `pier upstream add %[1]s` adds it", registry))
			case resp.StatusCode == http.StatusUnauthorized:
				warnings = append(warnings, fmt.Sprintf("some clients don't send their Pier credentials to a mirror; "+
					"unless anonymous pulls are already allowed, run `pier access grant anonymous pull '%s/**'`", registry))
			}
		}
	}

	slices.Sort(warnings)
	return slices.Compact(warnings)
}

// probeMirror sends the first request that a client would make when using the node as a mirror of the registry. The
// caller must close the response's body, and can't read it.
func (e endpoint) probeMirror(ctx context.Context, registry string) (*http.Response, error) {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{}}
	if e.ca != nil {
		transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(e.ca)
	}

	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.url()+"/"+registry+"/v2/", nil)
	if err != nil {
		return nil, err
	}

	return transport.RoundTrip(req)
}
