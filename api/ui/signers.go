package ui

import (
	"net/http"
	"net/url"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/ui/html"
	"pier/images"
	"pier/internal/pattern"
)

// signerPages lists and edits signers.
type signerPages struct{ *UI }

func (p signerPages) route() {
	p.mux.Handle("GET /-/signers", p.page(needs(httpguard.ManageUnlessOpen), asPage(p.list)))
	p.mux.Handle("POST /-/signer/add", p.UI.submit(client.AddSigner, parseSigner))
	p.mux.Handle("POST /-/signer/set", p.UI.submit(client.SetSigner, parseSigner))
	p.mux.Handle("POST /-/signer/remove", p.UI.submit(client.RemoveSigner, parseName))
}

func parseSigner(form url.Values) client.Signer {
	return client.Signer{
		Name:      strings.TrimSpace(form.Get("name")),
		Namespace: strings.TrimSpace(form.Get("namespace")),
		Keys:      []string{form.Get("keys")},
	}
}

func (p signerPages) list(r *http.Request, s *httpguard.Session) (html.Signers, error) {
	all, err := admin.CallFromPage(p.admin, s.Request, r, client.ListSigners, client.None{})
	if err != nil {
		return html.Signers{}, err
	}

	page := html.Signers{Rows: all, MayChange: mayChangeSettings(s), ReadOnly: make(map[string]bool)}
	for _, signer := range all {
		page.ReadOnly[signer.Name] = !s.Owns(pattern.Namespace(signer.Namespace))
	}
	return page, nil
}

func signedOf(signed images.Signed) html.Signed {
	return html.Signed{
		Signers:     signed.Signers,
		UnknownKey:  signed.UnknownKey,
		NotVerified: signed.NotVerified,
		Missing:     signed.Missing,
		Unread:      signed.Unread,
	}
}
