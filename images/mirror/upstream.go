package mirror

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"pier/images/remote"
	"pier/internal/cafile"
	"pier/internal/egress"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// DockerHub is the name of the upstream that serves image references without a registry host.
const DockerHub = remote.DockerHub

// Upstream holds the settings for a registry from which Pier mirrors repositories. The state stores it as JSON.
//
// The repository patterns in Allow and Ahead (see pattern.Pattern) may be written with or without the prefix in the As
// field.
type Upstream struct {
	// Name is a host, such as docker.io or old.lan:5000. If a path follows, as in hq.example.org/team, only the
	// repositories below that path are mirrored, and As replaces the path in their names.
	Name string `json:"name"`
	// URL is the registry's scheme and host, and any path above /v2. Mirror.Complete adds a missing scheme.
	URL      string `json:"url,omitempty"`
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	// CA holds PEM certificates to trust in addition to the system's.
	CA string `json:"ca,omitempty"`
	// Network is the kind of network to which the URL resolved when it was set. Redirects to a more private network are
	// refused.
	Network egress.Network `json:"network,omitempty"`
	// Unresolved means that version 0.2.0 stored the upstream while its host didn't resolve. Network is then only
	// assumed to be public, until the next change of the settings.
	Unresolved bool `json:"unresolved,omitempty"`
	// As is the prefix of the mirrored repositories in Pier. It is empty if they keep their original names.
	As string `json:"as"`
	// Offline means that nothing is fetched. The upstream only maps names, and its repositories accept pushes.
	Offline bool `json:"offline,omitempty"`
	// Allow selects the repositories that may be mirrored, even if they are private. If it is empty, those may be that
	// the upstream shows to everyone.
	Allow []string `json:"allow,omitempty"`
	// AlsoPublic adds the repositories that the upstream shows to everyone to those in Allow. It needs command level 6.
	AlsoPublic bool `json:"alsoPublic,omitempty"`

	// Fresh is how long Pier serves a tag before it checks the tag at the upstream again. With 0, each pull checks it.
	Fresh time.Duration `json:"fresh"`
	// KeepsFresh is false if Fresh may be formerFresh only because that was the default.
	KeepsFresh bool `json:"keepsFresh,omitempty"`
	// Delay is how long a tag keeps its old image in Pier after it has moved at the upstream.
	Delay time.Duration `json:"delay,omitempty"`
	// Timeout is how long a pull waits for the upstream before it gets a cached image instead.
	Timeout time.Duration `json:"timeout"`
	// Limit is the total size in bytes above which cached layers are evicted, or 0 for no limit.
	Limit int64 `json:"limit,omitempty"`

	// Ahead selects the repositories for the scheduled sync, and Every is the interval between its runs. Tags (patterns
	// such as v*) and Platforms (such as linux/amd64) narrow the selection.
	Ahead     []string      `json:"ahead,omitempty"`
	Tags      []string      `json:"tags,omitempty"`
	Platforms []string      `json:"platforms,omitempty"`
	Every     time.Duration `json:"every"`

	// Generation is the Raft log index of the latest change to these settings, or 0 if they aren't stored yet.
	Generation uint64 `json:"-"`
}

// NewUpstream returns an upstream with the default settings. The name may begin with http:// or https://.
func NewUpstream(typedName string) Upstream {
	name, address := remote.ParseName(typedName)

	return Upstream{
		Name:    string(name),
		URL:     address,
		As:      name.LocalPrefix(),
		Timeout: 3 * time.Second,
		Every:   time.Hour,

		KeepsFresh: true,
	}
}

// formerFresh was the default of Upstream.Fresh up to version 1.0.0-rc.1, which stored it like a chosen value.
const formerFresh = time.Minute

// finalized returns stored settings as they apply from command level 6 on.
func (u Upstream) finalized() Upstream {
	if !u.KeepsFresh && u.Fresh == formerFresh {
		u.Fresh = 0
	}

	u.KeepsFresh = true
	return u
}

// Host returns the upstream's name without its path.
func (u Upstream) Host() string {
	return remote.Name(u.Name).Host()
}

func withoutScheme(address string) string {
	return strings.TrimPrefix(strings.TrimPrefix(address, "http://"), "https://")
}

// Check returns a *model.SettingError if a setting is invalid or contradicts another one. The URL may still lack the
// scheme that Mirror.Complete adds.
func (u Upstream) Check() error {
	return cmp.Or(u.checkNames(), u.checkConnection(), u.checkLimits(), u.checkSelection())
}

func (u Upstream) checkNames() error {
	if err := remote.Name(u.Name).Check(); err != nil {
		return &model.SettingError{Err: model.Blame("name", err)}
	}

	if _, err := oci.ParseRepo(u.As); u.As != "" && err != nil {
		err = model.InvalidSetting("as", "%.80q is not a repository prefix; use one such as docker.io, or /", u.As)
		if u.As == u.Name {
			return model.Blame("name", err) // The prefix defaults to the name.
		}
		return err
	}

	if u.Name == DockerHub && u.As == "" && !u.Offline {
		return model.InvalidSetting("as", "without a prefix, anyone could publish one of your repository names on "+
			"Docker Hub; use a prefix, or make the upstream offline")
	}

	return nil
}

func (u Upstream) checkConnection() error {
	needsFetching := u.User != "" || len(u.Ahead) > 0 || u.Delay > 0 || u.Limit > 0

	switch {
	case u.Offline && needsFetching:
		return model.Blamef("offline", model.InvalidSetting("offline",
			`an offline upstream fetches nothing; leave out the settings "user", "ahead", "delay" and "limit"`),
			"leave the user, the scheduled sync, the delay and the size limit empty")
	case !u.Offline && !remote.IsBaseURL(u.URL) && !remote.IsBaseURL("https://"+u.URL):
		return model.InvalidSetting("url", "want a URL without a query or credentials, such as https://old.lan:5000")
	case (u.User == "") != (u.Password == ""):
		return model.InvalidSetting("user", "credentials need both a user and a password")
	}

	if err := cafile.Check(u.CA); err != nil {
		return &model.SettingError{Setting: "ca", Err: err}
	}

	return nil
}

func (u Upstream) checkLimits() error {
	switch {
	case u.Fresh < 0 || u.Delay < 0 || u.Limit < 0:
		return model.InvalidSetting("", `the settings "fresh", "delay" and "limit" can't be negative`)
	case u.Timeout < time.Second || u.Timeout > remote.LongTimeout:
		return model.InvalidSetting("timeout", "want a duration from 1s to %s", remote.LongTimeout)
	case u.Every < time.Second:
		return model.InvalidSetting("every", "want an interval of at least 1s, such as 10m or 1d")
	}

	return nil
}

func (u Upstream) checkSelection() error {
	if len(u.Ahead) == 0 && len(u.Tags)+len(u.Platforms) > 0 {
		return model.InvalidSetting("ahead",
			"name the repositories to sync, because tags and platforms only narrow a scheduled sync")
	}

	err := cmp.Or(
		model.Blame("allow", pattern.CheckAll(u.Allow, nil)),
		model.Blame("ahead", pattern.CheckAll(u.Ahead, nil)),
		model.Blame("tags", pattern.CheckAll(nil, u.Tags)),
	)
	if err != nil {
		return &model.SettingError{Err: err}
	}

	for _, platform := range u.Platforms {
		parts := strings.Split(platform, "/")
		if len(parts) < 2 || len(parts) > 3 || slices.Contains(parts, "") {
			return model.InvalidSetting("platform",
				"%.80q is not a platform; want one such as linux/amd64 or linux/arm/v7", platform)
		}
	}

	return nil
}

// below strips a prefix and its slash from a repository name, and reports whether the name had them. Every name is
// below the empty prefix.
func below(prefix, name string) (string, bool) {
	if prefix == "" {
		return name, true
	}
	return strings.CutPrefix(name, prefix+"/")
}

// remoteName returns the upstream's name for a mirrored repository, relative to the path in Name.
func (u Upstream) remoteName(repo oci.Repo) string {
	name, _ := below(u.As, string(repo))
	return name
}

// localName is the inverse of remoteName. It reports false if the result is not a valid repository name.
func (u Upstream) localName(remoteName string) (oci.Repo, bool) {
	repo, err := oci.ParseRepo(strings.TrimPrefix(u.As+"/"+remoteName, "/"))
	return repo, err == nil
}

// home returns the full name of a mirrored repository at the upstream, including the host.
func (u Upstream) home(repo oci.Repo) string {
	return u.Host() + "/" + remote.Name(u.Name).Absolute(u.remoteName(repo))
}

// selects reports whether one of the patterns matches a mirrored repository. For example, docker.io/library/alpine is
// matched by its full name, by docker.io/alpine, by library/alpine, and by alpine.
func (u Upstream) selects(patterns []string, repo oci.Repo) bool {
	name := u.remoteName(repo)

	for _, text := range patterns {
		resolved := pattern.Pattern(u.resolvePattern(text))
		if pattern.Pattern(text).Match(name) || resolved.Match(string(repo)) {
			return true
		}

		expanded := pattern.Pattern(remote.Name(u.Name).Expand(text))
		if expanded.Match(name) {
			return true
		}
	}
	return false
}

// ServesPublic reports whether every repository that the upstream shows to everyone may be mirrored without a pattern.
func (u Upstream) ServesPublic() bool {
	return len(u.Allow) == 0 || u.AlsoPublic
}

// lists reports whether the allow list covers a repository, which may then be mirrored even if it is private.
func (u Upstream) lists(repo oci.Repo) bool {
	return u.selects(u.Allow, repo)
}

// allows reports whether a repository may be mirrored, at least if it turns out to be public.
func (u Upstream) allows(repo oci.Repo) bool {
	return u.ServesPublic() || u.lists(repo)
}

// Upstreams are all upstreams of a cluster, ordered by name.
type Upstreams []Upstream

// Named returns the upstream with the given name, and reports whether it exists.
func (all Upstreams) Named(name string) (Upstream, bool) {
	for _, u := range all {
		if u.Name == name {
			return u, true
		}
	}
	return Upstream{}, false
}

// Covering returns the upstream to which a repository name belongs, and reports whether there is one. Only the
// upstreams with the longest matching prefix are considered, so a name that docker.io doesn't allow never falls through
// to an upstream without a prefix. Covering looks only at the name; Mirror.Repository also excludes pushed
// repositories.
func (all Upstreams) Covering(repo oci.Repo) (Upstream, bool) {
	var best Upstream
	found := false
	longest := -1

	for _, u := range all {
		if _, isBelow := below(u.As, string(repo)); !isBelow || len(u.As) < longest {
			continue
		}

		if len(u.As) > longest {
			longest = len(u.As)
			found = false
		}

		// Among upstreams with the same prefix, the first one that isn't offline wins.
		if u.allows(repo) && (!found || best.Offline) {
			best = u
			found = true
		}
	}

	return best, found
}

// Resolve maps the repository name in a request to the name in Pier. If the client uses Pier as a mirror of another
// registry, ns is that registry's host, as in containerd's ns parameter; otherwise ns is empty. Resolve reports false
// if ns is set and no upstream serves that repository.
func (all Upstreams) Resolve(ns string, name oci.Repo) (oci.Repo, bool) {
	if ns == "" {
		return all.expandShortName(name), true
	}
	ns = all.canonicalHost(ns)

	// Going backward tries an upstream such as hq.lan/team before the less specific hq.lan.
	for _, u := range slices.Backward(all) {
		relative, isBelow := remote.Name(u.Name).Relative(string(name))
		if u.Host() != ns || !isBelow {
			continue
		}

		if repo, ok := u.localName(relative); ok {
			repo = all.expandShortName(repo)
			return repo, u.allows(repo)
		}
	}

	// An upstream on another host can stand in for the registry, by using the registry's name as its prefix.
	repo, err := oci.ParseRepo(ns + "/" + string(name))
	if err != nil {
		return repo, false
	}
	return repo, slices.ContainsFunc(all, func(u Upstream) bool { return u.As == ns && u.allows(repo) })
}

// canonicalHost is like remote.CanonicalHost, but keeps another name of Docker Hub if an upstream has that very name.
func (all Upstreams) canonicalHost(ns string) string {
	if all.hasHost(ns) {
		return ns
	}
	return remote.CanonicalHost(ns)
}

// hasHost reports whether an upstream is on the host, or uses the host as its prefix.
func (all Upstreams) hasHost(host string) bool {
	return slices.ContainsFunc(all, func(u Upstream) bool { return u.Host() == host || u.As == host })
}

// expandShortName applies addLibrary to a repository name, unless the result would be too long.
func (all Upstreams) expandShortName(name oci.Repo) oci.Repo {
	expanded := all.addLibrary(string(name))
	if expanded == string(name) {
		return name
	}

	repo, err := oci.ParseRepo(expanded)
	if err != nil {
		return name
	}
	return repo
}

// Mirrors reports whether an upstream serves the registry with the host ns, or a part of that registry.
func (all Upstreams) Mirrors(ns string) bool {
	return ns != "" && all.hasHost(all.canonicalHost(ns))
}

// HasAllowList reports whether an allow list limits an upstream for the registry with the host ns.
func (all Upstreams) HasAllowList(ns string) bool {
	limited := slices.DeleteFunc(slices.Clone(all), Upstream.ServesPublic)
	return limited.hasHost(all.canonicalHost(ns))
}

// PrefixOf returns the prefix below which Resolve puts the repositories of the registry with the host ns. The prefix is
// empty if they keep their names. PrefixOf reports false unless an upstream serves the whole registry. It ignores
// upstreams such as hq.lan/team, whose paths may be confidential.
func (all Upstreams) PrefixOf(ns string) (string, bool) {
	ns = all.canonicalHost(ns)
	if u, ok := all.Named(ns); ok {
		return u.As, true
	}

	return ns, slices.ContainsFunc(all, func(u Upstream) bool { return u.As == ns })
}
