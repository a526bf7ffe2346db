package ui

import (
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/internal/oci"
)

// connectPage explains how to set up a client. It needs no login, because users should check the CA before they send a
// password, and because every TLS handshake reveals that CA anyway.
type connectPage struct{ *UI }

func (p connectPage) route() {
	p.mux.Handle("GET /-/connect", p.page(needs(httpguard.Login), p.show))
	p.mux.Handle("GET /-/connect/ca.pem", request.Handle(p.downloadCA))
}

func (p connectPage) show(r *http.Request, s *httpguard.Session) (html.Body, error) {
	// The host comes from the request's headers, and ends up in commands that people run as root.
	scheme, host := p.access.Origin(r)
	if !client.IsRegistryHost(host) {
		return nil, apierr.New(http.StatusBadRequest, apierr.Unsupported,
			"this address can't be part of an image name; open the page under the registry's host name")
	}

	page := html.Connect{
		Client:     r.URL.Query().Get("client"),
		Host:       host,
		Plain:      scheme == "http",
		Repository: p.exampleRepository(s),
	}
	if !p.presentsOwnCA(r) {
		return page, nil
	}

	ca, err := p.cfg.Certs.CA()
	if err != nil {
		return nil, err
	}

	page.Fingerprint = ca.Fingerprint()
	page.WrongName = !p.cfg.Certs.Server.Covers(httpguard.HostName(host))
	return page, nil
}

func (p connectPage) downloadCA(w http.ResponseWriter, r *http.Request) error {
	if !p.presentsOwnCA(r) {
		return p.fail(w, r, nil, apierr.New(http.StatusNotFound, apierr.Unsupported, "no such page"))
	}

	ca, err := p.cfg.Certs.CA()
	if err != nil {
		return p.fail(w, r, nil, err)
	}
	return p.write(w, r, http.StatusOK, nil, html.CACertificate(ca.PEM()))
}

// presentsOwnCA reports whether the visitor sees a certificate from the cluster's CA. A proxy that adds headers has
// ended the visitor's TLS connection, with a certificate of its own.
func (p *UI) presentsOwnCA(r *http.Request) bool {
	scheme, _ := p.access.Origin(r)
	return scheme == "https" && p.cfg.Certs.UsesCA() && !httpguard.IsForwarded(r)
}

// exampleRepository returns a repository name that the visitor may push to, or "" if it finds none.
func (p *UI) exampleRepository(s *httpguard.Session) string {
	for _, prefix := range s.PushPrefixes() {
		for _, name := range []string{prefix + "/hello", prefix + "hello", prefix} {
			repo, err := oci.ParseRepo(name)
			if err == nil && s.MayPush(repo) && !p.images.isMirrored(repo) {
				return name
			}
		}
	}
	return ""
}
