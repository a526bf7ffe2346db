package mirror

import (
	"path"
	"slices"
	"strings"

	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// CheckPatterns validates the repository patterns of a rule, such as a policy, a grant or an event filter. Rules are
// matched against the names under which repositories are stored, so a rule for docker.io/alpine would never apply to
// pulls of that name. The error is a *model.SettingError that names the pattern to use instead.
func (all Upstreams) CheckPatterns(patterns ...string) error {
	for _, text := range patterns {
		if resolved := all.ResolvePattern(text); resolved != text {
			return model.Blame("pattern",
				model.InvalidSetting("", "%.255s matches no image from Docker Hub; write %.255s instead", text, resolved))
		}
	}

	return nil
}

// CoversPattern reports whether a pattern is aimed at repositories that an upstream creates on demand: the pattern lies
// below the upstream's prefix, or selects a namespace that includes the prefix. Allow lists are checked only for a
// pattern without wildcards. Offline upstreams don't count, and neither do upstreams without a prefix, which would
// cover even a mistyped pattern.
func (all Upstreams) CoversPattern(text string) bool {
	fetchesBelowPrefix := func(u Upstream) bool { return !u.Offline && u.As != "" }

	if pattern.Pattern(text).IsLiteral() {
		u, found := all.Covering(oci.Repo(text))
		return found && fetchesBelowPrefix(u)
	}

	selected, isNamespace := pattern.Pattern(text).Namespace()
	return slices.ContainsFunc(all, func(u Upstream) bool {
		prefix := pattern.Namespace(u.As)
		overlaps := prefix.Contains(text) || (isNamespace && selected.Includes(prefix))
		return overlaps && fetchesBelowPrefix(u)
	})
}

// ResolvePattern does for a repository pattern what Resolve does for the name in a pull: it replaces Docker Hub's other
// host names, and expands a short name. It returns all other patterns unchanged.
func (all Upstreams) ResolvePattern(text string) string {
	text = all.replaceHubAlias(text)

	// A pattern such as docker.io/** already reaches into the namespaces.
	if strings.HasSuffix(text, pattern.All) {
		return text
	}
	return all.addLibrary(text)
}

// resolvePattern resolves a pattern from the upstream's own settings, which other upstreams don't affect.
func (u Upstream) resolvePattern(text string) string {
	return Upstreams{u}.ResolvePattern(text)
}

// replaceHubAlias replaces a leading host such as index.docker.io with the prefix of Docker Hub's repositories in Pier.
func (all Upstreams) replaceHubAlias(text string) string {
	host, rest, hasPath := strings.Cut(text, "/")
	isAlias := hasPath && host != DockerHub && remote.CanonicalHost(host) == DockerHub
	if !isAlias || !all.Mirrors(DockerHub) {
		return text
	}

	storesUnderAlias := func(u Upstream) bool { return strings.HasPrefix(u.As+"/", host+"/") }
	if slices.ContainsFunc(all, storesUnderAlias) {
		return text
	}

	if hub, ok := all.Named(DockerHub); ok {
		return path.Join(hub.As, rest)
	}
	return DockerHub + "/" + rest
}

// addLibrary turns a name or a pattern such as docker.io/alpine into docker.io/library/alpine, if Docker Hub is an
// upstream.
func (all Upstreams) addLibrary(text string) string {
	hub, ok := all.Named(DockerHub)
	if !ok || hub.As == "" {
		return text
	}

	short, isBelow := below(hub.As, text)
	if !isBelow {
		return text
	}
	return hub.As + "/" + remote.Name(DockerHub).Expand(short)
}
