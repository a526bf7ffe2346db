package registry

import (
	"net/http"
	"testing"
)

// When a lagging node relays a request for a mirrored repository to the leader, it rewrites the links in the response
// to the repository name that the client used. The leader knows only the resolved name.
func TestRelayedLinksGetTheClientsName(t *testing.T) {
	rt := route{kind: kindTags, repo: "docker.io/library/alpine", requested: "library/alpine", ns: "docker.io"}
	h := http.Header{
		"Link":     {`</v2/docker.io/library/alpine/tags/list?last=1&ns=docker.io>; rel="next"`},
		"Location": {"/v2/docker.io/library/alpine/tags/list"},
	}
	rt.relink(h)
	if h.Get("Link") != `</v2/library/alpine/tags/list?last=1&ns=docker.io>; rel="next"` ||
		h.Get("Location") != "/v2/library/alpine/tags/list?ns=docker.io" {
		t.Errorf("headers after relink = %v, want Link and Location with library/alpine and ns=docker.io", h)
	}
}
