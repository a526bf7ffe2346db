package egress

import (
	"net/http"
	"net/url"
	"strings"
)

// Redact removes secrets from a server's message, because some servers repeat what they have refused.
func Redact(message string, secrets ...string) string {
	for _, secret := range secrets {
		if secret != "" {
			message = strings.NewReplacer(secret, "***", url.QueryEscape(secret), "***").Replace(message)
		}
	}
	return message
}

// Credentials returns a request's Authorization header without its scheme, or "" if there is none.
func Credentials(req *http.Request) string {
	_, credentials, _ := strings.Cut(req.Header.Get("Authorization"), " ")
	return credentials
}
