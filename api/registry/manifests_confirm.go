package registry

import (
	"errors"
	"net/http"
	"strings"

	"pier/api/access/httpguard"
	"pier/images"
	"pier/internal/model"
)

// Clients send a HEAD request for a manifest both before a pull and before a push. A pusher must not be told that a
// manifest exists unless its image is safe, whereas a puller needs the manifest for as long as it is there. Permissions
// don't tell the two apart, because many accounts that pull may also push. The scopes of a token do. For requests
// without a token, only the habits of the clients are left:
//
//   - containerd 2.4, which BuildKit and Docker's containerd image store use, accepts one media type and "*/*" before a
//     push, and four types before a pull.
//   - go-containerregistry 0.22, the library of crane, pulls without HEAD requests.
//   - oras-go 2.7 sends the same request by digest to look a manifest up and before a push. When it copies to a tag or
//     a digest, it pushes the top manifest whatever the answer was.
//   - Docker's classic image store, Podman and skopeo always push the manifest, and check each layer.
//
// regclient 0.11, the library of regctl, asks for the push scope only after its HEAD request, whatever it intends.
// It copies from a digest and deletes one without a HEAD request, so it can still do both if that request is refused.

// intent says why a client asks for a manifest. The values are those of model.HeaderPushing.
type intent string

const (
	lookingUp intent = "false"
	pushing   intent = "true"
	// maybePushing is for a request that could be either. It is refused only for an image that can't be pulled.
	maybePushing intent = "maybe"
)

// confirm returns images.ErrPushAgain if a request is a pusher's HEAD, and the manifest that was found for it needs
// another push. It does nothing for any other request.
func (h *manifests) confirm(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, found images.Resolved,
) error {
	if r.Method != http.MethodHead {
		return nil
	}

	purpose := intentOf(r, rt, s.TokenPurpose(rt.repo))
	if purpose == lookingUp {
		return nil
	}

	// A tag keeps its manifest, so only a digest can name one that is due for removal.
	if purpose == pushing && rt.tag == "" {
		if err := h.images.Manifests.ConfirmKept(r.Context(), s.Who(), rt.repo, found.Digest); err != nil {
			return err
		}
	}

	err := h.images.Manifests.ConfirmIntact(r.Context(), s.Who(), rt.repo, found)

	// `pier export` makes its push conditional on the tag's current image, so it has to learn which one that is.
	needsTarget := rt.tag != "" && r.Header.Get(model.HeaderInspect) != ""
	if needsTarget && errors.Is(err, images.ErrPushAgain) {
		w.Header().Set(model.HeaderPushAgain, "true")
		return nil
	}

	return err
}

// intentOf works out why a client asks for a manifest.
func intentOf(r *http.Request, rt route, token httpguard.TokenPurpose) intent {
	if rt.ns != "" {
		return lookingUp // A mirror only serves pulls.
	}

	switch declared := intent(r.Header.Get(model.HeaderPushing)); declared {
	case lookingUp, pushing, maybePushing:
		return declared
	}

	// oras also has the push scope while it looks up a tag to attach to, or a manifest to delete.
	isORAS := strings.HasPrefix(r.UserAgent(), "oras")
	if isORAS && (rt.tag != "" || token.Deletes) {
		return lookingUp
	}

	switch {
	case token.Pushes, strings.HasPrefix(r.UserAgent(), "regclient/"):
		return pushing
	case token.HasToken:
		return lookingUp
	case isContainerdPush(r), strings.Contains(r.UserAgent(), "go-containerregistry"):
		return pushing
	case isORAS:
		return maybePushing
	default:
		return lookingUp
	}
}

// isContainerdPush reports whether a request has the method and the Accept header of containerd's pusher. Its puller
// sends the same header with a GET.
func isContainerdPush(r *http.Request) bool {
	accept := r.Header.Values("Accept")
	if r.Method != http.MethodHead || len(accept) != 1 {
		return false
	}

	mediaType, hasWildcard := strings.CutSuffix(accept[0], ", */*")
	return hasWildcard && !strings.Contains(mediaType, ",")
}
