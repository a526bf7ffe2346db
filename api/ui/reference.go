package ui

import (
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/internal/oci"
)

// reference names a repository and, optionally, one of its images. It doesn't include the registry's host.
type reference struct {
	repo oci.Repo
	tag  oci.Tag
	// digest may be abbreviated. imageViews.resolve looks up the full digest.
	digest digest.Digest
}

// isImage reports whether the reference names an image rather than a whole repository.
func (ref reference) isImage() bool {
	return ref.tag != "" || ref.digest != ""
}

// parseReference parses a name of the form REPOSITORY[:TAG][@DIGEST].
func parseReference(name string) (reference, error) {
	name, hash, hasDigest := strings.Cut(name, "@")
	name, tag, hasTag := strings.Cut(name, ":")

	repo, err := oci.ParseRepo(name)
	if err != nil {
		return reference{}, err
	}
	ref := reference{repo: repo}

	if hasTag {
		ref.tag, err = oci.ParseTag(tag)
		if err != nil {
			return reference{}, err
		}
	}

	if hasDigest {
		if _, err := fsm.ParseShortDigest(hash); err != nil {
			return reference{}, err
		}
		ref.digest = digest.Digest(hash)
	}
	return ref, nil
}

// needsForPath returns the permission needed to view a URL path, which is the pull permission if the path names an
// image. A name without a tag or digest may be just a prefix of other repositories, so in that case
// repositoryPages.named checks the pull permission itself.
func needsForPath(r *http.Request) (httpguard.Permission, error) {
	ref, err := parseReference(strings.TrimSuffix(r.PathValue("name"), "/"))
	if err != nil || !ref.isImage() {
		return httpguard.Permission{Need: httpguard.Catalog}, err
	}
	return httpguard.Permission{Need: httpguard.Pull, Repo: ref.repo}, nil
}

// openPasted redirects visitors straight to an image when they paste its full name or its pull command into the search
// box. All other requests go to next.
func (p *UI) openPasted(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path, ok := p.pastedPath(request.Of(w), r); ok {
			http.Redirect(w, r, path, http.StatusSeeOther)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// pastedPath returns the URL path of the image or repository that the last word of the search text names. It reports
// false for an ordinary search, in which that word has no registry host or digest, and isn't the full name of a tag
// that the visitor may pull.
func (p *UI) pastedPath(info *request.Info, r *http.Request) (string, bool) {
	words := strings.Fields(r.URL.Query().Get("q"))
	if len(words) == 0 {
		return "", false
	}

	name := words[len(words)-1]
	if _, err := fsm.ParseShortDigest(name); err == nil {
		return "", false // This is sha256:HEX, which only looks like REPOSITORY:TAG.
	}
	if _, withoutScheme, ok := strings.Cut(name, "://"); ok {
		name = withoutScheme
	}

	_, ownHost := p.access.Origin(r)
	host, path, _ := strings.Cut(name, "/")
	hasHost := path != "" && (strings.Contains(host, ":") || host == ownHost || p.access.IsOwnName(host))
	if hasHost {
		name = path
	}

	ref, err := parseReference(name)
	if err != nil {
		return "", false
	}
	if !hasHost && ref.digest == "" {
		s, err := p.access.AuthorizePage(info, r, httpguard.Permission{Need: httpguard.Pull, Repo: ref.repo})
		if _, exists := p.catalog.Tag(ref.repo, ref.tag); err != nil || !exists || s.Hides(ref.repo) {
			return "", false
		}
	}

	repo := string(ref.repo)
	return html.Path(repo, strings.TrimPrefix(name, repo)), true
}
