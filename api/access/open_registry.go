package access

import "pier/fsm"

// IsClosed reports whether clients must log in. The registry is open if access control was turned off. A new registry
// is also open until the first user is added, unless Closed is set. A node without any state is closed.
func (c *Control) IsClosed(a fsm.Access) bool {
	return a.Mode != fsm.AccessOpen && (a.Mode != fsm.AccessNew || c.Closed)
}
