package ui

import (
	"errors"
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
	parsed, err := oci.ParseReferenceWith(name, fsm.ParseShortDigest)
	if errors.Is(err, oci.ErrHostInvalid) {
		return reference{}, oci.ErrNameInvalid // Here, the first segment is always a part of the repository's name.
	}
	if err != nil {
		return reference{}, err
	}

	repo, err := oci.ParseRepo(parsed.Name())
	if err != nil {
		return reference{}, err
	}
	return reference{repo: repo, tag: oci.Tag(parsed.Tag), digest: digest.Digest(parsed.Digest)}, nil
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
// false for an image of another registry, and for an ordinary search, in which that word has no registry host or
// digest, and isn't the full name of a tag that the visitor may pull.
func (p *UI) pastedPath(info *request.Info, r *http.Request) (string, bool) {
	words := strings.Fields(r.URL.Query().Get("q"))
	if len(words) == 0 {
		return "", false
	}

	name := words[len(words)-1]
	if _, err := fsm.ParseShortDigest(name); err == nil {
		return "", false // This is sha256:HEX, which only looks like REPOSITORY:TAG.
	}

	pasted := oci.SplitReference(name)
	_, origin := p.access.Origin(r)
	if path, isBelow := strings.CutPrefix(name, origin+"/"); isBelow {
		pasted = oci.SplitReference("https://" + origin + "/" + path) // This also recognizes a host without a dot.
	}

	hasHost := pasted.Host != "" && p.isOwnHost(r, pasted.Host)
	local, ok := pasted.Local(hasHost)
	if !ok {
		return "", false
	}
	name = local.String()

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

// isOwnHost reports whether a pasted host is a name of this registry, or the name at which the visitor has reached it.
func (p *UI) isOwnHost(r *http.Request, address string) bool {
	_, origin := p.access.Origin(r)
	host := httpguard.HostName(address)

	return host == httpguard.HostName(origin) || host == httpguard.HostName(r.Host) || p.access.IsOwnName(host)
}
