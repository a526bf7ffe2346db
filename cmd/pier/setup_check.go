package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// mirrorWarnings says what would keep clients from using the nodes as mirrors of the registries. Clients then go to
// those registries without a message.
func mirrorWarnings(ctx context.Context, nodes []endpoint, registries []string) (warnings []string) {
	for _, n := range nodes {
		for _, registry := range registries {
			resp, err := n.probeMirror(ctx, registry)
			if err != nil {
				warnings = append(warnings, n.address+" doesn't answer")
				break
			}
			switch {
			case resp.Header.Get("OCI-Namespace") == "":
				warnings = append(warnings, fmt.Sprintf("%s is not an upstream; `pier upstream add %[1]s` adds it", registry))
			case resp.StatusCode == http.StatusUnauthorized:
				warnings = append(warnings, fmt.Sprintf("clients use a mirror without a login; unless that is allowed "+
					"already, run `pier access grant anonymous pull '%s/**'`", registry))
			}
		}
	}
	slices.Sort(warnings)
	return slices.Compact(warnings)
}

// probeMirror returns the node's answer to a client that uses it as a mirror of a registry. The body is closed.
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
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	return resp, resp.Body.Close()
}
