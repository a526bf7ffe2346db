package ui

import (
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/html"
	"pier/fsm"
)

// reference is an image's name without its registry. Tag and digest may be empty.
type reference struct {
	repo   fsm.Repo
	tag    fsm.Tag
	digest digest.Digest // it may be short, until imageViews.image completes it
}

func parseReference(name string) (ref reference, err error) {
	name, hash, hasDigest := strings.Cut(name, "@")
	name, tag, hasTag := strings.Cut(name, ":")
	if ref.repo, err = fsm.ParseRepo(name); err == nil && hasTag {
		ref.tag, err = fsm.ParseTag(tag)
	}
	if err == nil && hasDigest {
		ref.digest = digest.Digest(hash)
		_, err = fsm.ParseShortDigest(hash)
	}
	return ref, err
}

// needsForPath returns the permission for the page of an image. A plain name may have no repository but others below it,
// so its page checks the right itself.
func needsForPath(r *http.Request) (access.Permission, error) {
	ref, err := parseReference(strings.TrimSuffix(r.PathValue("name"), "/"))
	if err != nil || ref.tag == "" && ref.digest == "" {
		return access.Permission{Need: access.Catalog}, err
	}
	return access.Permission{Need: access.Pull, Repo: ref.repo}, nil
}

// openPasted sends visitors who search for an image's whole name, or for its pull command, to that image.
func (p *UI) openPasted(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fields := strings.Fields(r.URL.Query().Get("q"))
		if len(fields) == 0 {
			next.ServeHTTP(w, r)
			return
		}
		name := fields[len(fields)-1]
		if _, address, ok := strings.Cut(name, "://"); ok {
			name = address
		}
		_, own := p.access.Origin(r)
		host, path, _ := strings.Cut(name, "/")
		hasHost := path != "" && (strings.Contains(host, ":") || host == own || p.access.IsOwnName(host))
		if hasHost {
			name = path
		}
		ref, err := parseReference(name)
		if err != nil || !hasHost && ref.tag == "" && ref.digest == "" {
			next.ServeHTTP(w, r)
			return
		}
		http.Redirect(w, r, html.Path(string(ref.repo), strings.TrimPrefix(name, string(ref.repo))), http.StatusSeeOther)
	})
}
