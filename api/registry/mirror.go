package registry

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/fsm"
	"pier/images/mirror"
	"pier/internal/model"
	"pier/internal/shell"
)

// headerNamespace confirms to the client that the response is about the registry named in its "ns" query parameter.
const headerNamespace = "OCI-Namespace"

type mirrorPortKey struct{}

// WithMirrorPort marks the context of a request that has arrived on the --mirror-listen port. Such a request can only
// ping the registry and pull from mirrored repositories, whatever its parameters and credentials are.
func WithMirrorPort(ctx context.Context) context.Context {
	return context.WithValue(ctx, mirrorPortKey{}, true)
}

// IsOnMirrorPort reports whether WithMirrorPort has marked a request's context.
func IsOnMirrorPort(ctx context.Context) bool { return ctx.Value(mirrorPortKey{}) != nil }

// checkPort refuses a request that its listener doesn't serve. rt must have been resolved.
func checkPort(w http.ResponseWriter, r *http.Request, rt route, target endpoint) error {
	isMirroredPull := target.needs == httpguard.Pull && rt.ns != ""
	if !IsOnMirrorPort(r.Context()) || isMirroredPull || rt.kind == kindRoot {
		return nil
	}

	const message = "this port only serves pulls of mirrored images; use the registry's main port"
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return apierr.New(404, apierr.Unsupported, message)
	}

	w.Header().Set("Allow", "GET, HEAD")
	return apierr.New(405, apierr.Unsupported, message)
}

// resolveName replaces the route's repository with the local repository that the client means.
//
// A client that uses Pier as a mirror of another registry adds ns=HOST to its requests. If Pier doesn't mirror HOST,
// the request fails, because a local image with the same name could be an entirely different image.
func (h *Registry) resolveName(w http.ResponseWriter, r *http.Request, rt route) (route, error) {
	var ns string
	if strings.Contains(r.URL.RawQuery, "ns=") {
		ns = r.URL.Query().Get("ns")
	}

	upstreams := h.mirror.Upstreams()
	isMirrored := ns != "" && upstreams.Mirrors(ns)
	if isMirrored {
		rt.ns = ns
		w.Header().Set(headerNamespace, ns)
	}

	// Let the ping of /v2/ succeed for any host. Clients show the user why an image is missing, but not why a ping failed.
	if rt.repo == "" {
		if prefix, ok := upstreams.PrefixOf(ns); isMirrored && ok {
			w.Header().Set(model.HeaderMirrorPrefix, cmp.Or(prefix, "/"))
		}
		return rt, nil
	}

	repo, ok := upstreams.Resolve(rt.ns, rt.repo)
	if !ok && isMirrored && upstreams.HasAllowList(ns) {
		return rt, &mirror.WithheldError{Repo: rt.repo, Unknown: fsm.ErrNameUnknown}
	}

	unknownHost := ns != "" && !isMirrored && !h.isOwnHost(r, ns)
	if !ok || unknownHost {
		host := apierr.OneLine(ns)
		return rt, apierr.New(404, apierr.NameUnknown, "this registry does not mirror %s/%s; `pier upstream add %s` "+
			"sets that up. If %[1]s is a name of this registry, add it to the hostnames setting",
			host, rt.repo, shell.Quote(host))
	}

	isPull := r.Method == http.MethodGet || r.Method == http.MethodHead
	if isMirrored && !isPull {
		w.Header().Set("Allow", "GET, HEAD")
		return rt, apierr.New(405, apierr.Unsupported, "a mirror only serves pulls; send this request directly to %s", ns)
	}

	rt.requested = rt.repo
	rt.repo = repo
	return rt, nil
}

// isOwnHost reports whether a host, with or without a port, is one of this registry's own names.
func (h *Registry) isOwnHost(r *http.Request, host string) bool {
	if strings.EqualFold(host, r.Host) || h.access.IsOwnName(httpguard.HostName(host)) {
		return true
	}

	// If the list of nodes can't be read, the client gets status 404 and simply tries its next mirror.
	nodes, _ := h.state.Nodes()
	return slices.ContainsFunc(nodes, func(n model.Node) bool { return strings.EqualFold(n.API, host) })
}

// link returns the route's URL for a Location or Link header. It uses the repository name that the client requested,
// and adds the "ns" parameter if query is nil. Such a URL has the same meaning on every port, and behind a proxy that
// adds a mirror's path prefix.
func (rt route) link(query url.Values) string {
	rt.repo = cmp.Or(rt.requested, rt.repo)
	if query == nil && rt.ns != "" {
		query = url.Values{"ns": {rt.ns}}
	}

	if len(query) == 0 {
		return rt.path()
	}
	return rt.path() + "?" + query.Encode()
}

// relink rewrites the URLs in a relayed response, so that they use the repository name that the client requested. The
// node that produced the response saw only the resolved name.
func (rt route) relink(header http.Header) {
	if header.Get("Location") != "" {
		header.Set("Location", rt.link(nil))
	}

	if link := header.Get("Link"); link != "" {
		header.Set("Link", strings.Replace(link, rt.path(), rt.link(url.Values{}), 1))
	}
}
