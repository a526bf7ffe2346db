package httpguard

import (
	"context"
	"net/http"
	"slices"

	"pier/api/access/auth"
	"pier/api/request"
	"pier/internal/oci"
)

// A client that uses Pier as a registry mirror sends its credentials for the upstream registry, such as Docker Hub. If
// Pier rejected them, the client would silently bypass the mirror. So a mirror request whose login fails is treated as
// if it had no Authorization header. The client sees the login error only if the request is then denied.

// Namespaces maps the repositories of upstream registries to local repositories. mirror.Upstreams implements it.
type Namespaces interface {
	// Mirrors reports whether Pier mirrors the registry ns, such as "docker.io".
	Mirrors(ns string) bool
	// Resolve returns the local repository that mirrors a repository of the registry ns.
	Resolve(ns string, name oci.Repo) (oci.Repo, bool)
}

// withoutLogin returns the caller to fall back on when the login of a mirror request has failed. It returns the owner
// of the client certificate if the request has a valid certificate, and otherwise the anonymous caller.
func (a *authenticator) withoutLogin(info *request.Info, r *http.Request, snap *Snapshot) auth.Caller {
	if a.hasClientCert(r) {
		if caller, err := a.byCertificate(info, r, snap); err == nil {
			return caller
		}
	}

	return auth.AnonymousCaller()
}

// authorizeAtMirror is like authorize, but ignores a failed login if the request is allowed without logging in.
func (c *Control) authorizeAtMirror(info *request.Info, r *http.Request, p Permission) (*Session, error) {
	info.Mirror = true

	var loginErr error
	authenticateOrFallBack := func(info *request.Info, r *http.Request, snap *Snapshot) (auth.Caller, error) {
		caller, err := c.authenticate(info, r, snap)
		if err != nil {
			loginErr = err
			caller = c.withoutLogin(info, r, snap)
		}
		return caller, nil
	}

	s, err := c.authorize(info, r, p, authenticateOrFallBack)
	if err != nil && loginErr != nil {
		return nil, loginErr
	}

	info.LoginIgnored = loginErr != nil
	return s, err
}

// requireAccount fails the login of a mirror request early if no account has the given name. Such credentials are meant
// for the upstream registry, so they must not be checked and counted as a password guess.
func (a *authenticator) requireAccount(ctx context.Context, info *request.Info, snap *Snapshot, name string) error {
	exists, err := a.logins.HasAccount(ctx, snap.Permissions, name, info.Address, a.providers.Find)
	if err != nil {
		return a.loginError(err)
	}
	if !exists {
		return a.loginError(auth.ErrWrongLogin)
	}

	return nil
}

// mirrored returns the upstream registry that a token request names in its ns parameter. It returns "" if the parameter
// is missing, or if Pier doesn't mirror that registry.
func (c *Control) mirrored(r *http.Request) string {
	ns := r.URL.Query().Get("ns")
	if ns == "" || c.Namespaces == nil || !c.Namespaces().Mirrors(ns) {
		return ""
	}

	return ns
}

// resolveScopes adds a scope for the local mirror of each requested upstream repository. Docker needs this, because it
// only requests the upstream name, such as library/alpine. Other clients request the scope from the challenge, which
// already has the local name.
func (c *Control) resolveScopes(ns string, scopes []auth.Scope) []auth.Scope {
	if c.Namespaces == nil {
		return scopes
	}

	resolved := scopes
	for _, scope := range scopes {
		local, ok := c.Namespaces().Resolve(ns, oci.Repo(scope.Name))
		if !ok || scope.Type != "repository" {
			continue
		}

		alreadyPresent := slices.ContainsFunc(resolved, func(other auth.Scope) bool {
			return other.Name == string(local) && slices.Equal(other.Actions, scope.Actions)
		})
		if !alreadyPresent {
			resolved = append(resolved, auth.Scope{Type: scope.Type, Name: string(local), Actions: scope.Actions})
		}
	}

	return resolved
}

// tokenCallerWithoutLogin returns the caller to fall back on when a mirror client or a kubelet has failed to log in to
// the token service. If that caller can't access any of the requested repositories, it returns loginErr instead.
func (c *Control) tokenCallerWithoutLogin(
	info *request.Info, r *http.Request, scopeParams []string, loginErr error,
) (auth.Caller, error) {
	snap, err := c.Snapshot()
	if err != nil {
		return auth.Caller{}, err
	}

	caller := c.withoutLogin(info, r, snap)

	// If parsing fails, scopes is empty and the request is denied below.
	scopes, _ := auth.ParseScopes(scopeParams)
	allowed := snap.Permissions.FilterScopes(caller, c.resolveScopes(c.mirrored(r), scopes))
	anyRepository := slices.ContainsFunc(allowed, func(s auth.Scope) bool { return s.Type == "repository" })
	if !anyRepository {
		return auth.Caller{}, loginErr
	}

	info.LoginIgnored = true
	return caller, nil
}
