package httpguard

import "pier/fsm"

// IsClosed reports whether this node requires authentication, given the stored access settings and Config.Closed.
func (c *Control) IsClosed(stored fsm.Access) bool {
	return stored.RequiresAuthentication(c.Closed)
}
