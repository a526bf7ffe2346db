package registry

import (
	"net/http"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/apierr"
	"pier/internal/model"
)

// checkNamespace refuses requests for another registry's images. containerd adds ns=HOST if it uses this registry as a
// mirror of HOST. An image of HOST may have the same name as a different image here.
func (g *Registry) checkNamespace(r *http.Request) error {
	if !strings.Contains(r.URL.RawQuery, "ns=") {
		return nil
	}
	ns := r.URL.Query().Get("ns")
	if ns == "" || strings.EqualFold(ns, r.Host) || g.access.IsOwnName(access.HostName(ns)) {
		return nil
	}
	nodes, err := g.state.Nodes()
	if err != nil || slices.ContainsFunc(nodes, func(n model.Node) bool { return strings.EqualFold(n.API, ns) }) {
		return err
	}
	return apierr.New(404, apierr.NameUnknown,
		"this registry does not mirror %s; if that is its own name, add it to the setting hostnames", apierr.OneLine(ns))
}
