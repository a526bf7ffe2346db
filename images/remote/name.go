package remote

import (
	"fmt"
	"net/url"
	"path"
	"regexp"
	"strings"

	"pier/internal/oci"
)

// DockerHub is the registry that clients mean when an image reference has no host.
const DockerHub = "docker.io"

// maxNameLength is the length of the longest Name, in bytes.
const maxNameLength = 200

// Name identifies a registry by its host, such as docker.io or old.lan:5000. If a path follows the host, as in
// hq.example.org/team, the name stands for only the repositories below that path.
type Name string

// apiBelowPath matches a host and a path that leads to a registry's API rather than to some of its repositories: one of
// Artifactory's paths, or any path that ends in /v2/.
var apiBelowPath = regexp.MustCompile(`^([^/]+)(?:(/artifactory/api/docker/[^/]+)(?:/v2)?/?|(/.*)?/v2/)$`)

// ParseName normalizes a registry name as a user typed it, and returns it with the registry's address. The address has
// a scheme only if the text has one or names Docker Hub; Locate adds a missing scheme. Use Check to validate the name.
func ParseName(text string) (name Name, address string) {
	scheme, rest, hasScheme := strings.Cut(text, "://")
	if !hasScheme {
		rest = text
	}
	if api := apiBelowPath.FindStringSubmatch(rest); hasScheme && api != nil {
		name = Name(strings.ToLower(api[1]))
		return name, scheme + "://" + string(name) + api[2] + api[3]
	}

	name = Name(strings.ToLower(strings.Trim(rest, "/")))

	switch {
	case hasScheme:
		return name, scheme + "://" + name.Host()
	case name.Host() == DockerHub:
		return name, "https://registry-1.docker.io"
	}

	return name, name.Host()
}

// Check returns an error if the name is too long, or if its host or path is invalid.
func (n Name) Check() error {
	host, prefix, hasPath := strings.Cut(string(n), "/")
	_, pathErr := oci.ParseRepo(prefix)
	validPath := !hasPath || pathErr == nil

	if !IsOrigin("https://"+host) || !validPath || len(n) > maxNameLength {
		return fmt.Errorf("%.80q is not a registry; want a name such as docker.io, old.lan:5000 or hq.lan/team", n)
	}
	return nil
}

// Host returns the name without its path.
func (n Name) Host() string {
	host, _, _ := strings.Cut(string(n), "/")
	return host
}

// LocalPrefix returns the default prefix under which Pier stores the registry's repositories. For old.lan:5000 that is
// old.lan-5000, because a repository name can't contain a colon.
func (n Name) LocalPrefix() string {
	return strings.NewReplacer(":", "-", "[", "", "]", "").Replace(string(n))
}

// Expand turns a short Docker Hub name such as alpine into library/alpine, as clients do. It returns all other
// repository names unchanged.
func (n Name) Expand(repo string) string {
	if n == DockerHub && !strings.Contains(repo, "/") {
		return "library/" + repo
	}
	return repo
}

// Absolute returns the name by which the host knows a repository: for hq.lan/team, app becomes team/app.
func (n Name) Absolute(repo string) string {
	_, prefix, _ := strings.Cut(string(n), "/")
	return path.Join(prefix, n.Expand(repo))
}

// Relative is the inverse of Absolute. It reports false if the repository isn't below the name's path.
func (n Name) Relative(repo string) (string, bool) {
	_, prefix, _ := strings.Cut(string(n), "/")
	if prefix == "" {
		return repo, true
	}
	return strings.CutPrefix(repo, prefix+"/")
}

// CanonicalHost returns a host in lower case, and replaces Docker Hub's other host names with DockerHub.
func CanonicalHost(host string) string {
	host = strings.ToLower(host)
	if host == "index.docker.io" || host == "registry-1.docker.io" || host == "registry.hub.docker.com" {
		return DockerHub
	}
	return host
}

// IsBaseURL reports whether text is an origin, optionally followed by the plain path below which the /v2 API is.
func IsBaseURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}

	origin, isPlain := strings.CutSuffix(text, u.Path)
	return isPlain && IsOrigin(origin) && (u.Path == "" || u.Path == path.Clean(u.Path))
}

// IsOrigin reports whether text is an HTTP or HTTPS URL that consists of only a scheme, a host and an optional port.
func IsOrigin(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}

	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Hostname() != "" && text == u.Scheme+"://"+u.Host
}
