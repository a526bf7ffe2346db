package mirror

import (
	"cmp"
	"crypto/x509"
	"slices"
	"strings"
	"time"

	"pier/fsm"
	"pier/images/remote"
	"pier/internal/egress"
	"pier/internal/model"
	"pier/internal/pattern"
)

// DockerHub is the name of the upstream that clients mean if an image names no registry.
const DockerHub = remote.DockerHub

// Upstream is a registry, or a part of one, that repositories are copied from. The state stores it as JSON.
//
// Allow and Ahead have patterns of repositories, with or without the prefix As; see pattern.Pattern.
type Upstream struct {
	// Name is a host, such as docker.io or old.lan:5000. A path can follow, as in hq.example.org/hq: then only the
	// repositories below that path are copied, without it.
	Name string `json:"name"`
	// URL is the scheme and the host of the registry. Mirror.Complete adds a missing scheme.
	URL      string `json:"url,omitempty"`
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	CA       string `json:"ca,omitempty"` // certificates (PEM) to trust besides those of the system
	// Network is where the URL led when it was set. The upstream can't redirect to a network further inside.
	Network egress.Network `json:"network,omitempty"`
	// As is the prefix of the copies here. It is empty if they keep their names.
	As string `json:"as"`
	// Offline means that nothing is fetched. The upstream only maps names, and its repositories take pushes.
	Offline bool     `json:"offline,omitempty"`
	Allow   []string `json:"allow,omitempty"` // the repositories that may be copied; empty for all

	Fresh   time.Duration `json:"fresh"`           // how long an answer about a tag is used
	Delay   time.Duration `json:"delay,omitempty"` // how long a moved tag keeps its old image here
	Timeout time.Duration `json:"timeout"`         // how long a client's pull waits for each answer
	Limit   int64         `json:"limit,omitempty"` // bytes of copies above which layers are evicted; 0 for no limit

	// Ahead selects the repositories that are copied at the interval Every. Tags (patterns such as v*) and Platforms (such
	// as linux/amd64) narrow that.
	Ahead     []string      `json:"ahead,omitempty"`
	Tags      []string      `json:"tags,omitempty"`
	Platforms []string      `json:"platforms,omitempty"`
	Every     time.Duration `json:"every"`

	// Generation is the log index of the last change, or 0 for a new upstream.
	Generation uint64 `json:"-"`
}

// NewUpstream returns an upstream with the default settings. The name may begin with http:// or https://.
func NewUpstream(typedName string) Upstream {
	name, address := remote.ParseName(typedName)

	return Upstream{
		Name:    string(name),
		URL:     address,
		As:      name.LocalPrefix(),
		Fresh:   time.Minute,
		Timeout: 3 * time.Second,
		Every:   time.Hour,
	}
}

// Host returns the upstream's name without its path.
func (u Upstream) Host() string {
	return remote.Name(u.Name).Host()
}

// Check returns a *model.SettingError if a setting is invalid or contradicts another one. The URL may still lack the
// scheme that Mirror.Complete adds.
func (u Upstream) Check() error {
	for _, check := range []func() error{u.checkNames, u.checkConnection, u.checkLimits, u.checkSelection} {
		if err := check(); err != nil {
			return err
		}
	}

	return nil
}

func (u Upstream) checkNames() error {
	if err := remote.Name(u.Name).Check(); err != nil {
		return &model.SettingError{Err: err}
	}

	if _, err := fsm.ParseRepo(u.As); u.As != "" && err != nil {
		return model.InvalidSetting("as", "%.80q is not a repository prefix; use one such as docker.io, or /", u.As)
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
		return model.InvalidSetting("offline",
			`an offline upstream fetches nothing; leave out the settings "user", "ahead", "delay" and "limit"`)
	case !u.Offline && !remote.IsOrigin(u.URL) && !remote.IsOrigin("https://"+u.URL):
		return model.InvalidSetting("url", "want a URL without a path or credentials, such as https://old.lan:5000")
	case (u.User == "") != (u.Password == ""):
		return model.InvalidSetting("user", "credentials need both a user and a password")
	case u.CA != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(u.CA)):
		return model.InvalidSetting("ca", "no PEM certificate was found")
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

	if err := pattern.CheckAll(slices.Concat(u.Allow, u.Ahead), u.Tags); err != nil {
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

// below returns a name without a prefix, and whether it has the prefix. Every name has the empty prefix.
func below(prefix, name string) (string, bool) {
	if prefix == "" {
		return name, true
	}
	return strings.CutPrefix(name, prefix+"/")
}

// remoteName returns the upstream's name for a mirrored repository, relative to the path in Name.
func (u Upstream) remoteName(repo fsm.Repo) string {
	name, _ := below(u.As, string(repo))
	return name
}

// localName is the inverse of remoteName. It reports false if the result is not a valid repository name.
func (u Upstream) localName(remoteName string) (fsm.Repo, bool) {
	repo, err := fsm.ParseRepo(strings.TrimPrefix(u.As+"/"+remoteName, "/"))
	return repo, err == nil
}

// home returns the full name of a mirrored repository at the upstream, including the host.
func (u Upstream) home(repo fsm.Repo) string {
	return u.Host() + "/" + remote.Name(u.Name).Absolute(u.remoteName(repo))
}

// selects reports whether one of the patterns matches a repository that is below As.
func (u Upstream) selects(patterns []string, repo fsm.Repo) bool {
	name, _ := below(u.As, string(repo))
	return slices.ContainsFunc(patterns, func(text string) bool {
		p := pattern.Pattern(text)
		return p.Match(name) || p.Match(string(repo)) || pattern.Pattern(remote.Name(u.Name).Expand(text)).Match(name)
	})
}

func (u Upstream) allows(repo fsm.Repo) bool { return len(u.Allow) == 0 || u.selects(u.Allow, repo) }

// Upstreams are all upstreams of a cluster, ordered by name.
type Upstreams []Upstream

// Named returns the upstream with a name.
func (all Upstreams) Named(name string) (Upstream, bool) {
	if i := slices.IndexFunc(all, func(u Upstream) bool { return u.Name == name }); i >= 0 {
		return all[i], true
	}
	return Upstream{}, false
}

// Covering returns the upstream that a repository's name belongs to. The longest prefix decides, so a name that
// docker.io doesn't allow is never looked for at an upstream without a prefix. The repository may be one that was
// pushed here; see Mirror.Copy.
func (all Upstreams) Covering(repo fsm.Repo) (found Upstream, ok bool) {
	longest := -1
	for _, u := range all {
		if _, isBelow := below(u.As, string(repo)); !isBelow || len(u.As) < longest {
			continue
		}
		if len(u.As) > longest {
			longest, ok = len(u.As), false
		}
		if u.allows(repo) && (!ok || found.Offline) {
			found, ok = u, true
		}
	}
	return found, ok
}

// Resolve returns the repository that a client means by a name. ns is the registry that the client uses Pier as a
// mirror of, or empty. Resolve reports false if no upstream stands for ns and that name.
func (all Upstreams) Resolve(ns string, name fsm.Repo) (fsm.Repo, bool) {
	if ns = remote.CanonicalHost(ns); ns == "" {
		if hub, ok := all.Named(DockerHub); ok && hub.As != "" {
			if rest, ok := below(hub.As, string(name)); ok {
				repo, _ := fsm.ParseRepo(hub.As + "/" + remote.Name(hub.Name).Expand(rest))
				return cmp.Or(repo, name), true
			}
		}
		return name, true
	}
	for _, u := range slices.Backward(all) { // a name with a path comes after its host
		relative, isBelow := remote.Name(u.Name).Relative(string(name))
		if repo, ok := u.localName(relative); ok && isBelow && u.Host() == ns {
			repo, _ = all.Resolve("", repo)
			return repo, u.allows(repo)
		}
	}
	repo, err := fsm.ParseRepo(ns + "/" + string(name))
	return repo, err == nil && slices.ContainsFunc(all, func(u Upstream) bool { return u.As == ns && u.allows(repo) })
}

// Mirrors reports whether an upstream stands for a registry, or for a part of it.
func (all Upstreams) Mirrors(ns string) bool {
	ns = remote.CanonicalHost(ns)
	return ns != "" && slices.ContainsFunc(all, func(u Upstream) bool { return u.Host() == ns || u.As == ns })
}
