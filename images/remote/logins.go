package remote

import (
	"net/http"
	"strings"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"pier/internal/cache"
)

const (
	// refusalMemory is how long a refused login isn't repeated. It is shorter than DefaultBackoff, so that the first
	// request after a backoff reaches the registry.
	refusalMemory = 10 * time.Second
	// maxRefusalBytes bounds the memory for the refused logins of one Client.
	maxRefusalBytes = 1 << 20

	// someTarget stands for a secret's latest refusal for any content, and everyTarget for a secret that is invalid.
	someTarget  = "some"
	everyTarget = "every"
)

// login identifies a request that carries credentials. It includes the secret, so that a new one is tried at once.
type login struct {
	secret string
	target string // what the credentials were sent for
}

// refusedLogins remembers when logins got a 401 response. Registries lock a client out after a few wrong passwords, and
// the fallbacks of a single pull would be enough for that. It is safe for concurrent use.
type refusedLogins struct {
	times *cache.LRU[login, time.Time]
}

// covers reports whether a login is known to fail.
func (r refusedLogins) covers(l login) bool {
	return r.isRecent(l) || r.isRecent(login{l.secret, everyTarget})
}

func (r refusedLogins) isRecent(l login) bool {
	refused, ok := r.times.Get(l)
	return ok && time.Since(refused) < refusalMemory
}

// record notes a refusal. Some registries refuse a login for a repository that doesn't exist, so the secret itself
// counts as invalid only once a ping, which is what `docker login` sends, has confirmed another refusal.
func (r refusedLogins) record(l login, isPing bool) {
	r.add(l)

	switch {
	case !isPing:
		r.add(login{l.secret, someTarget})
	case r.isRecent(login{l.secret, someTarget}):
		r.add(login{l.secret, everyTarget})
	}
}

func (r refusedLogins) add(l login) {
	r.times.Add(l, time.Now(), len(l.secret)+len(l.target)+entryOverhead)
}

// sendUnlessRefused sends a request. If the request is a login that is known to fail, it responds with 401 itself.
func (a *attempt) sendUnlessRefused(req *http.Request) (*http.Response, error) {
	secret := a.secretIn(req)
	if secret == "" {
		return a.client.roundTrip(req)
	}

	scopes := tokenKey(req.Context(), a.client.base.Host, auth.SchemeBearer)
	target := strings.Join([]string{req.Method, req.URL.String(), req.Header.Get("Range"), scopes}, " ")
	current := login{secret: secret, target: target}

	if a.client.refusals.covers(current) {
		traceOf(req.Context()).exchange = exchange{host: req.URL.Host}
		return &http.Response{StatusCode: http.StatusUnauthorized, Body: http.NoBody, Request: req}, nil
	}

	resp, err := a.client.roundTrip(req)
	if err == nil && resp.StatusCode == http.StatusUnauthorized {
		a.client.refusals.record(current, a.isPing)
	}
	return resp, err
}

// secretIn returns the encoded password or the identity token that a request carries, or "" if it has neither.
func (a *attempt) secretIn(req *http.Request) string {
	if encoded, isBasic := strings.CutPrefix(req.Header.Get("Authorization"), "Basic "); isBasic {
		return encoded
	}
	if a.fetchingToken {
		return a.identityToken
	}
	return ""
}
