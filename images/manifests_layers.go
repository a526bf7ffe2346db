package images

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
)

// A stored manifest doesn't prove that its image can be pulled, because its layers may have been lost since its push.
// So whatever gives stored manifests a new name looks at their layers again:
//
//   - The push of an index waits for the replicas of its platforms' layers, as the push of a platform does.
//   - Setting or restoring a tag only needs each layer to be reachable. It adds no content, and a rollback has to work
//     in a cluster that can't make more replicas.
//   - So does confirming a manifest to a client that is about to push it; see manifests_confirm.go.
//
// Renaming or restoring a whole repository isn't checked, because one broken image would hold up all the others.

// concurrentLookups is how many layers of one image are looked for at a time.
const concurrentLookups = 8

// ordinaryImageManifests is the total size in bytes of an image's manifests above which its check waits for a turn.
const ordinaryImageManifests = 256 << 10

// platformBlobs returns the blobs of the stored manifests that an index lists, also through nested indexes. It omits
// the blobs in own, which the index lists itself. For any other manifest, it returns nil. It returns
// fsm.ErrTooManyManifests for an index beyond maxImageManifests, and the error of checkShape if isNew returns true.
//
// The state machine needn't check that these blobs were not replaced after the count. Their manifests keep them in the
// state, and a manifest that is purged and pushed again has its replicas counted by that push.
func (m *Manifests) platformBlobs(
	ctx context.Context, caller propose.Caller, repo oci.Repo, parsed oci.Parsed, own []model.Blob, isNew func() bool,
) ([]model.Blob, error) {
	// A foreign layer, or a digest in a manifest of an unknown type, may name a manifest too.
	isIndex := inspect.IsIndex(parsed.MediaType)
	if !isIndex && len(parsed.Needs) == len(parsed.Blobs) {
		return nil, nil
	}

	turn, err := m.gate.inspections.Acquire(ctx, caller.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer caller.EndTurn(turn)

	query := fsm.ImageQuery{Manifests: parsed.Needs, MaxLevels: inspect.MaxDepth + 1}
	found, err := m.gate.imageBlobs(ctx, caller, repo, query)
	if err != nil {
		return nil, err
	}

	if err := checkShape(found); err != nil && isNew() {
		return nil, err
	}
	if !isIndex {
		return nil, nil
	}

	// The layers that a partial platform lacks may have just been uploaded, so catch up and look again.
	if len(found.Partial) > 0 {
		if err := m.log.WaitLatest(ctx, caller); err != nil {
			return nil, err
		}
		if found, err = m.gate.imageBlobs(ctx, caller, repo, query); err != nil {
			return nil, err
		}
	}

	// A former pull-through cache has platforms without layers. Only Push.Sparse may treat those as absent.
	requiresPlatforms := len(parsed.Manifests) > 0
	for _, platform := range found.Partial {
		if requiresPlatforms && !m.state.IsComplete(repo, platform) {
			return nil, &MissingLayersError{Platform: platform}
		}
	}

	isOwn := make(map[digest.Digest]bool, len(own))
	for _, blob := range own {
		isOwn[blob.Digest] = true
	}
	return slices.DeleteFunc(found.Blobs, func(blob model.Blob) bool { return isOwn[blob.Digest] }), nil
}

// checkShape returns a *RequestError if an export couldn't copy a manifest that has the given content below it.
func checkShape(below fsm.ImageBlobs) error {
	switch {
	case below.Levels > inspect.MaxDepth:
		return refuse(Invalid, "this image has more than %d levels of indexes, so Pier couldn't export it; "+
			"list its manifests in fewer levels", inspect.MaxDepth)
	case 1+below.Entries > inspect.MaxManifests:
		return refuse(TooLarge, "this image has more than %d manifests, so Pier couldn't export it; split the index",
			inspect.MaxManifests)
	}
	return nil
}

// checkPullable returns a *model.UnavailableError if no reachable node has one of the layers of a stored or deleted
// image, and a *MissingLayersError for a single platform whose layers a former pull-through cache never got. It accepts
// an unknown image, which the state machine refuses.
func (r *Repositories) checkPullable(
	ctx context.Context, caller propose.Caller, repo oci.Repo, image digest.Digest,
) error {
	if r.gate.mirrors().UpstreamOf(repo) != nil {
		return nil // A pull fetches the missing layers from the upstream.
	}

	needsAllLayers := func(platform digest.Digest) bool { return platform == image }

	err := r.gate.checkLayers(ctx, caller, repo, image, needsAllLayers)
	if unreachable, ok := errors.AsType[unreachableLayerError](err); ok {
		return &model.UnavailableError{Reason: fmt.Sprintf("the image can't be pulled, because %v; "+
			"start the nodes that are down, or %s", unreachable, uploadAgain)}
	}
	return err
}

// unreachableLayerError means that a layer of a stored image is lost, or only on nodes that are down.
type unreachableLayerError struct{ layer digest.Digest }

func (e unreachableLayerError) Error() string {
	return "no reachable node has its layer " + e.layer.String()
}

// checkLayers is like checkPullable, but ignores upstreams, and returns an unreachableLayerError for a layer that it
// can't find. needsAllLayers selects the platforms for which it returns a *MissingLayersError.
func (g *Gate) checkLayers(
	ctx context.Context, caller propose.Caller, repo oci.Repo, image digest.Digest,
	needsAllLayers func(platform digest.Digest) bool,
) error {
	turn, err := g.inspections.Acquire(ctx, caller.Source, 1, nil)
	if err != nil {
		return err
	}
	defer caller.EndTurn(turn)

	isDeleted := !g.inspector.Has(repo, image)
	query := fsm.ImageQuery{Manifests: []digest.Digest{image}, WithTrash: isDeleted}

	found, err := g.imageBlobs(ctx, caller, repo, query)
	if errors.Is(err, fsm.ErrTooManyManifests) {
		return nil // An earlier version has accepted this index, and its deletion can be undone like any other.
	}
	if err != nil {
		return err
	}

	for _, platform := range found.Partial {
		if !isDeleted && needsAllLayers(platform) && !g.state.IsComplete(repo, platform) {
			return &MissingLayersError{Platform: platform}
		}
	}

	lookups, ctx := errgroup.WithContext(ctx)
	lookups.SetLimit(concurrentLookups)

	// An outage of the bucket stops no change of a tag, just as it stops no push.
	for _, blob := range slices.DeleteFunc(found.Blobs, g.sync.IsInBucket) {
		lookups.Go(func() error {
			if err := ctx.Err(); err != nil || g.sync.Reachable(ctx, blob) {
				return err
			}

			return unreachableLayerError{blob.Digest}
		})
	}

	return lookups.Wait()
}

// imageBlobs is like fsm.State.ImageBlobs, but applies maxImageManifests. A small index can list large manifests, so
// such images wait for a turn that limits their memory.
func (g *Gate) imageBlobs(
	ctx context.Context, caller propose.Caller, repo oci.Repo, query fsm.ImageQuery,
) (fsm.ImageBlobs, error) {
	query.MaxBytes = ordinaryImageManifests

	found, err := g.state.ImageBlobs(repo, query)
	if !errors.Is(err, fsm.ErrTooManyManifests) {
		return found, err
	}

	turn, err := g.largeImages.Acquire(ctx, caller.Source, 1, nil)
	if err != nil {
		return fsm.ImageBlobs{}, err
	}
	defer turn.Release()

	query.MaxBytes = maxImageManifests
	return g.state.ImageBlobs(repo, query)
}
