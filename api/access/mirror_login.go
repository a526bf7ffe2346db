package access

import (
	"context"
	"net/http"
	"slices"

	"pier/api/auth"
	"pier/api/request"
	"pier/fsm"
)

// Clients send a mirror their login for the mirrored registry. If the mirror refuses it, they silently pull from that
// registry. So in a mirror request, a login that isn't accepted counts as none. If the caller then lacks the right, it
// gets the reason why its login failed.

// Namespaces maps the names of mirrored registries to repositories here. mirror.Upstreams implements it.
type Namespaces interface {
	Mirrors(ns string) bool
	Resolve(ns string, name fsm.Repo) (fsm.Repo, bool)
}

// withoutLogin returns the caller of a mirror request after its login has failed: the owner of its client certificate,
// or else anonymous.
func (a *authenticator) withoutLogin(x *request.Info, r *http.Request, s *Snapshot) auth.Caller {
	if a.hasClientCert(r) {
		if c, err := a.byCertificate(x, r, s); err == nil {
			return c
		}
	}
	return auth.AnonymousCaller()
}

// authorizeAtMirror is authorize for a mirror request.
func (c *Control) authorizeAtMirror(x *request.Info, r *http.Request, p Permission) (*Session, error) {
	x.Mirror = true
	var failure error
	s, err := c.authorize(x, r, p, func(x *request.Info, r *http.Request, s *Snapshot) (caller auth.Caller, _ error) {
		if caller, failure = c.authenticate(x, r, s); failure != nil {
			caller = c.withoutLogin(x, r, s)
		}
		return caller, nil
	})
	if err != nil && failure != nil {
		return nil, failure
	}
	x.LoginIgnored = failure != nil
	return s, err
}

// isForeign reports whether a login is that of a mirror request, and no account has its name. Such a login isn't
// checked, so it doesn't count as a guess.
func (a *authenticator) isForeign(ctx context.Context, x *request.Info, s *Snapshot, name string) (bool, error) {
	if !x.Mirror {
		return false, nil
	}
	exists, err := a.logins.HasAccount(ctx, s.Permissions, name, x.Address, a.providers.Find)
	return !exists, a.loginError(err)
}

// mirrored returns the registry that a request to the token service is for, or "" if that is this one.
func (c *Control) mirrored(r *http.Request) string {
	if ns := r.URL.Query().Get("ns"); ns != "" && c.Namespaces != nil && c.Namespaces().Mirrors(ns) {
		return ns
	}
	return ""
}

// resolveScopes adds the repositories here that the scopes stand for. Docker asks only for the name that it knows, such
// as library/alpine. Other clients ask for the scope of the challenge, which is resolved already.
func (c *Control) resolveScopes(ns string, scopes []auth.Scope) []auth.Scope {
	if c.Namespaces == nil {
		return scopes
	}
	for _, s := range scopes {
		repo, ok := c.Namespaces().Resolve(ns, fsm.Repo(s.Name))
		isAsked := func(other auth.Scope) bool {
			return other.Name == string(repo) && slices.Equal(other.Actions, s.Actions)
		}
		if ok && s.Type == "repository" && !slices.ContainsFunc(scopes, isAsked) {
			scopes = append(scopes, auth.Scope{Type: s.Type, Name: string(repo), Actions: s.Actions})
		}
	}
	return scopes
}

// tokenCallerWithoutLogin returns the caller of a mirror request to the token service after its login has failed. It
// returns that failure unless the caller may pull a repository that it asks for.
func (c *Control) tokenCallerWithoutLogin(
	x *request.Info, r *http.Request, scope []string, failure error,
) (auth.Caller, error) {
	s, err := c.Snapshot()
	if err != nil {
		return auth.Caller{}, err
	}
	caller := c.withoutLogin(x, r, s)
	scopes, _ := auth.ParseScopes(scope) // too many scopes allow nothing
	allowed := s.Permissions.FilterScopes(caller, c.resolveScopes(c.mirrored(r), scopes))
	if !slices.ContainsFunc(allowed, func(s auth.Scope) bool { return s.Type == "repository" }) {
		return auth.Caller{}, failure
	}
	x.LoginIgnored = true
	return caller, nil
}
