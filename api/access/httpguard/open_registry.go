package httpguard

import (
	"net/http"

	"pier/api/apierr"
	"pier/fsm"
)

// IsClosed reports whether this node requires authentication, given the stored access settings and Config.Closed.
func (c *Control) IsClosed(stored fsm.Access) bool {
	return stored.RequiresAuthentication(c.Closed)
}

// AdmitsStranger reports whether this node serves a request without asking who has sent it.
func (c *Control) AdmitsStranger(stored fsm.Access, r *http.Request) bool {
	if c.IsClosed(stored) {
		return false
	}

	isDeliberatelyOpen := !c.LocalOnly || stored.Mode == fsm.AccessOpen
	return isDeliberatelyOpen || !seemsProxied(r)
}

// seemsProxied reports whether a request to a loopback address bears any mark of a reverse proxy. Without further
// settings, nginx adds no header and replaces the host, but its older versions speak HTTP/1.0, unlike registry clients.
func seemsProxied(r *http.Request) bool {
	return IsForwarded(r) || !isLoopbackHost(HostName(r.Host)) || !r.ProtoAtLeast(1, 1)
}

// errNotLocal returns the error for a request that a proxy has brought to a registry without users.
func (c *Control) errNotLocal() error {
	return apierr.New(403, apierr.Denied,
		"this registry has no user, so it serves only direct requests to localhost: run `%s` on its machine, "+
			"or start it with --open to let everyone push and delete", c.FirstUserCommand)
}
