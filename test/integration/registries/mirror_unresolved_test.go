package registries

import (
	"testing"

	"pier/images/mirror"
	"pier/internal/egress"
	"pier/test/kit/bubble"
)

// Version 0.2.0 could store an upstream whose host name didn't resolve. Changing such an upstream must look up its
// address again.
func TestChangeLocatesAnUnresolvedUpstream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, func(u *mirror.Upstream) {
			u.Network = egress.Public
			u.Unresolved = true
		})
		m := s.Leader().Mirror()
		stored, _ := m.Upstreams().Named(hubName)

		located, err := m.Prepare(t.Context(), stored, stored)
		if err != nil || located.Unresolved || located.Network == egress.Public {
			t.Errorf("Prepare returned unresolved %v, network %v and error %v, want a resolved, non-public upstream",
				located.Unresolved, located.Network, err)
		}
	})
}
