package access

import "pier/fsm"

// IsClosed reports whether clients of this node must log in.
func (c *Control) IsClosed(a fsm.Access) bool { return a.IsClosed(c.Closed) }
