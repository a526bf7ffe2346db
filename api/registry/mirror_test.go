package registry

import (
	"net/http"
	"testing"
)

// The leader, which responds on behalf of a lagging node, knows only the resolved repository name. Its links are
// rewritten to the name that the client requested.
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
