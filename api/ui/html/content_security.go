package html

import "net/http"

// contentSecurityPolicy lets pages load resources from, and submit forms to, this registry only.
const contentSecurityPolicy = "default-src 'none'; " +
	"script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types 'none'"

// Write sends a rendered page with the given HTTP status. It sets the security headers, forbids caching, and compresses
// the body if the client supports that.
func (rd *Renderer) Write(w http.ResponseWriter, r *http.Request, status int, page Page) {
	header := w.Header()
	header.Set("Content-Type", page.mediaType)
	if page.attachment != "" {
		header.Set("Content-Disposition", `attachment; filename="`+page.attachment+`"`)
	}

	header.Set("Content-Security-Policy", contentSecurityPolicy)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cache-Control", "no-store")

	rd.send(w, r, status, page.Body)
}
