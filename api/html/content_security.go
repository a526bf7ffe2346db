package html

import "net/http"

// contentSecurityPolicy allows only this registry's own stylesheet, script and forms.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Write answers with a page.
func (rd *Renderer) Write(w http.ResponseWriter, r *http.Request, status int, p Page) {
	h := w.Header()
	h.Set("Content-Type", p.mediaType)
	if p.attachment != "" {
		h.Set("Content-Disposition", `attachment; filename="`+p.attachment+`"`)
	}
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	rd.send(w, r, status, p.Body)
}
