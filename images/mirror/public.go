package mirror

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// A repository that no allow list covers is mirrored only as far as its upstream shows it to everyone. Pier looks its
// tags, lists and digests up anonymously, and uses the account only to download what such a lookup has found. The state
// records these repositories as public, so that their cached content is served whatever the upstream does later.

const (
	// proofsAtOnce is how many stored repositories of one upstream are checked at a time.
	proofsAtOnce = 16
	// imagesPerProof is how many of a repository's images the upstream is asked for, until it shows one.
	imagesPerProof = 5
	// reviewTimeout bounds one review of an upstream's stored repositories. The next review continues where it has ended.
	reviewTimeout = 10 * time.Second
)

// viewer returns the client that decides what the repository has at the upstream.
func (r *Repository) viewer() *remote.Client {
	if r.upstream.isFinalized && !r.upstream.lists(r.name) {
		return r.upstream.public
	}
	return r.upstream.registry
}

// hidesAccount reports whether the upstream's credentials can read more of the repository than may be mirrored.
func (r *Repository) hidesAccount() bool {
	return r.viewer() != r.upstream.registry
}

// confirmBlob returns an error unless a blob may be downloaded with the upstream's credentials.
func (r *Repository) confirmBlob(ctx context.Context, d digest.Digest) error {
	if r.viewer().HasCredentials() {
		return nil
	}
	if _, err := r.m.cfg.State.Blob(r.name, d); err == nil {
		return nil // The download only replaces a lost replica.
	}

	_, err := r.statRemote(ctx, d)
	return err
}

// recordSource must precede the storing of content that a lookup has found. After an anonymous lookup, it records the
// repository as public. After any other, it removes that record, because the content may be private.
func (r *Repository) recordSource(ctx context.Context) error {
	if !r.viewer().HasCredentials() {
		return r.recordAnonymousSource(ctx)
	}

	if _, found, err := r.m.cfg.State.Document(fsm.KindPublic, string(r.name)); !found {
		return err
	}

	_, err := r.m.cfg.Log.Propose(ctx, fsm.DeleteDocument{Kind: fsm.KindPublic, Name: string(r.name)})
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		return nil
	}
	return err
}

// recordAnonymousSource records the repository as public, unless that would publish images which the account may have
// fetched earlier, and which the upstream doesn't show to everyone.
func (r *Repository) recordAnonymousSource(ctx context.Context) error {
	u := r.upstream.Upstream
	if r.m.isRecordedPublic(u, r.name) {
		return nil
	}

	stored, err := r.someStoredImages()
	if err != nil {
		return err
	}

	if r.upstream.isFinalized && len(stored) > 0 {
		err := r.provePublic(ctx)
		if err != nil && u.lists(r.name) {
			return nil // The allow list serves the repository without a record.
		}
		if err != nil {
			return err
		}
	}
	return r.m.recordPublic(ctx, u, r.name)
}

// isRecordedPublic reports whether a repository has a record from this upstream, whose name is the document's body.
func (m *Mirror) isRecordedPublic(u Upstream, name oci.Repo) bool {
	record, found, err := m.cfg.State.Document(fsm.KindPublic, string(name))
	return err == nil && found && string(record.Body) == u.Name
}

func (m *Mirror) recordPublic(ctx context.Context, u Upstream, name oci.Repo) error {
	if m.isRecordedPublic(u, name) {
		return nil
	}

	record := fsm.Document{Kind: fsm.KindPublic, Name: string(name), Body: []byte(u.Name)}
	_, err := m.cfg.Log.Propose(ctx, fsm.PutDocument{Document: record, Overwrite: true})
	return err
}

// provePublic asks the upstream anonymously for images that the repository has stored. The name alone wouldn't do,
// because a public repository may have taken it over, and some registries show names to everyone. It fails with
// remote.ErrNotFound or a *remote.Error.
func (r *Repository) provePublic(ctx context.Context) error {
	public := r.upstream.public

	references, err := r.someStoredImages()
	if err != nil {
		return err
	}

	if len(references) == 0 {
		tags, err := public.Tags(ctx, r.remoteName())
		if err != nil {
			return err
		}
		if len(tags) > 0 {
			references = []string{string(tags[0])}
		}
	}

	for _, reference := range references {
		// The upstream may have deleted an image.
		if err := public.ProveManifest(ctx, r.remoteName(), reference); !errors.Is(err, remote.ErrNotFound) {
			return err
		}
	}
	return remote.ErrNotFound
}

// someStoredImages returns the digests of up to imagesPerProof of the repository's images, the tagged ones first. It
// fails only if the state can't be read.
func (r *Repository) someStoredImages() ([]string, error) {
	state := r.m.cfg.State

	var digests []string
	for image, err := range state.AllTaggedImages(r.name, "", func(oci.Tag) bool { return true }) {
		if err != nil || len(digests) == imagesPerProof {
			return digests, images.IgnoreUnknown(err)
		}
		digests = append(digests, image.Digest.String())
	}

	for image, err := range state.AllUntagged(r.name) {
		if err != nil || len(digests) == imagesPerProof {
			return digests, images.IgnoreUnknown(err)
		}
		digests = append(digests, image.Digest.String())
	}
	return digests, nil
}

// withoutPublic returns those of an upstream's stored repositories that can't be shown to be public before ctx ends. It
// records the others, unless the settings are a draft.
func (m *Mirror) withoutPublic(ctx context.Context, u Upstream, names []oci.Repo) []oci.Repo {
	c := m.newClient(u, &stats{})
	defer c.registry.CloseIdleConnections()

	ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
	defer cancel()

	var group errgroup.Group
	group.SetLimit(proofsAtOnce)

	var hangs atomic.Bool
	remaining := slices.Clone(names)

	// In a fixed order, many private repositories could use up the time of every review.
	for _, i := range rand.Perm(len(names)) {
		name := names[i]
		group.Go(func() error {
			r := &Repository{m: m, upstream: c, name: name, exists: true}
			if ctx.Err() != nil || !r.countsAsPublic(ctx, &hangs) {
				return nil
			}

			if isDraft := u.Generation == 0; isDraft || m.recordPublic(ctx, u, name) == nil {
				remaining[i] = ""
			}
			return nil
		})
	}

	_ = group.Wait()
	return slices.DeleteFunc(remaining, func(name oci.Repo) bool { return name == "" })
}

// countsAsPublic reports whether a stored repository may be recorded as public.
//
// Earlier versions kept no records. What they have fetched without credentials came from anonymous requests too, and
// must stay available if its upstream is gone. Only a demand for a login suggests that there once were credentials.
// hangs is set once the upstream has missed its timeout, so that the other repositories don't wait too.
func (r *Repository) countsAsPublic(ctx context.Context, hangs *atomic.Bool) bool {
	if r.upstream.isFinalized || r.upstream.registry.HasCredentials() {
		return !r.upstream.Offline && r.provePublic(ctx) == nil
	}
	if r.upstream.Offline || hangs.Load() {
		return true
	}

	limited, cancel := context.WithTimeout(ctx, r.upstream.Timeout)
	defer cancel()

	err := r.provePublic(limited)
	if limited.Err() != nil {
		hangs.Store(true)
		return ctx.Err() == nil
	}

	failure, fromUpstream := errors.AsType[*remote.Error](err)
	return !fromUpstream || (failure.Status != http.StatusUnauthorized && failure.Status != http.StatusForbidden)
}

// Tightenings implements images.Mirrors.
func (m *Mirror) Tightenings(ctx context.Context) ([]images.Tightening, error) {
	if m.isFinalized() {
		return nil, nil
	}

	var found []images.Tightening
	for _, u := range m.Upstreams() {
		if len(u.Allow) > 0 {
			continue
		}

		var unproven []oci.Repo
		err := m.eachRepository(u, func(info fsm.RepoInfo) error {
			if info.Upstream == u.Name && !m.isRecordedPublic(u, info.Name) {
				unproven = append(unproven, info.Name)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}

		if dark := m.withoutPublic(ctx, u, unproven); len(dark) > 0 {
			found = append(found, images.Tightening{Upstream: u.Name, Withheld: dark, Blocked: string(dark[0])})
		}
	}
	return found, nil
}

// MayServePrivate reports whether an upstream can serve more than what its registry shows to everyone. The upstream's
// URL may still lack its scheme.
func (m *Mirror) MayServePrivate(u Upstream) bool {
	hasHelper := m.cfg.Helpers.For("https://"+withoutScheme(u.URL)) != nil
	hasCredentials := !u.Offline && (u.User != "" || hasHelper)

	return hasCredentials && (len(u.Allow) > 0 || !m.isFinalized())
}

// ListedNamespaces returns namespaces in Pier that together include every repository on the allow list. Without a list,
// that is the upstream's prefix.
func (u Upstream) ListedNamespaces() []pattern.Namespace {
	whole := pattern.Namespace(u.As)
	if len(u.Allow) == 0 {
		return []pattern.Namespace{whole}
	}

	parentOf := func(text string) string {
		parent, _, hasParent := strings.CutLast(pattern.Pattern(text).Prefix(), "/")
		if !hasParent {
			return ""
		}
		return parent
	}

	// A pattern is matched against both the remote and the local name.
	var namespaces []pattern.Namespace
	for _, text := range u.Allow {
		namespaces = append(namespaces, pattern.Namespace(path.Join(u.As, parentOf(text))))

		switch local := pattern.Namespace(parentOf(u.resolvePattern(text))); {
		case local == "" || local.Includes(whole):
			namespaces = append(namespaces, whole)
		case whole == "" || whole.Includes(local):
			namespaces = append(namespaces, local)
		}
	}
	return namespaces
}

// ServesMorePrivate reports whether u may serve private images that it couldn't serve with the settings of old.
func (m *Mirror) ServesMorePrivate(u, old Upstream) bool {
	isNew := func(allowed string) bool { return !slices.Contains(old.Allow, allowed) }
	allowedAll := slices.Contains(old.Allow, pattern.All) || (len(old.Allow) == 0 && !m.isFinalized())
	allowsMore := !allowedAll && slices.ContainsFunc(u.Allow, isNew)

	hasSameSource := u.User == old.User && withoutScheme(u.URL) == withoutScheme(old.URL)
	return allowsMore || !hasSameSource || u.As != old.As || old.Offline
}
