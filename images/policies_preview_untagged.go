package images

import (
	"context"
	"slices"

	"pier/fsm"
	"pier/internal/oci"
)

// maxUntaggedExamples limits the examples of an UntaggedGroup.
const maxUntaggedExamples = 5

// UntaggedForecast describes the untagged images that a change of a policy removes earlier than the old rules would.
type UntaggedForecast struct {
	// Overdue holds the images that are already past the new limit, and Later those that have yet to reach it.
	Overdue, Later UntaggedGroup
	// Incomplete reports that some images were not examined, because the context ended.
	Incomplete bool
}

// UntaggedGroup counts untagged images, and names a few of them. The Tag of an example is the image's former tag.
type UntaggedGroup struct {
	Count    int
	Examples []Reference
}

// ForecastUntagged predicts which untagged images a change of a policy removes earlier, whether or not the change has
// been made. It leaves out the images that are pinned or in use, and disregards the in-use lists named in withoutLists.
// It reads the images of only those repositories whose period becomes shorter, and fails like Forecast.
func (i *Images) ForecastUntagged(
	ctx context.Context, viewer Viewer, change fsm.PolicyResult, withoutLists ...string,
) (UntaggedForecast, error) {
	state := i.Catalog.state

	changesPeriod := change.Was.KeepUntagged != change.Now.KeepUntagged || change.Was.Undo != change.Now.Undo
	if !changesPeriod {
		return UntaggedForecast{}, nil
	}

	lists, err := InUseLists(state)
	if err != nil {
		return UntaggedForecast{}, err
	}
	lists = slices.DeleteFunc(lists, func(list InUseList) bool { return slices.Contains(withoutLists, list.Name) })

	f := untaggedForecaster{images: i, state: state, viewer: viewer, lists: lists, change: change}
	err = viewer.EachRepository(ctx, change.Now.Pattern, "", func(repo oci.Repo) (bool, error) {
		err := f.addRepository(ctx, repo)
		if IsUnknown(err) {
			return true, nil // The repository was deleted in the meantime.
		}
		return true, err
	})

	if ctx.Err() != nil {
		f.Incomplete = true
		return f.UntaggedForecast, nil
	}
	return f.UntaggedForecast, err
}

// untaggedForecaster builds one UntaggedForecast.
type untaggedForecaster struct {
	UntaggedForecast

	images *Images
	state  *fsm.State
	viewer Viewer
	lists  []InUseList
	change fsm.PolicyResult
}

func (f *untaggedForecaster) addRepository(ctx context.Context, repo oci.Repo) error {
	_, before, err := f.state.PoliciesWith(f.change.Was, string(repo))
	if err != nil {
		return err
	}

	_, after, err := f.state.PoliciesWith(f.change.Now, string(repo))
	if err != nil || after.UntaggedHours() >= before.UntaggedHours() {
		return err
	}

	info, err := f.state.RepoInfo(repo)
	if err != nil {
		return err
	}

	// The images aren't held in memory, but reading them takes as long as reading tags does.
	permit, err := takeTurn(ctx, &f.images.forecasts, repo, info.Manifests)
	if err != nil {
		return err
	}
	defer permit.Release()

	usage, err := UsageIn(f.state, f.lists, repo)
	if err != nil {
		return err
	}

	for image, err := range f.state.AllUntagged(repo) {
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}

		goesAnyway := !image.IsCovered || image.Unused > before.UntaggedHours()
		if goesAnyway || len(usage.Of(repo, "", image.Digest)) > 0 {
			continue
		}

		if err := f.addImage(repo, image, after.UntaggedHours()); err != nil {
			return err
		}
	}
	return nil
}

// addImage counts an image, unless it is pinned. limit is the new period in hours.
func (f *untaggedForecaster) addImage(repo oci.Repo, image fsm.Untagged, limit uint32) error {
	isPinned, err := f.state.IsKept(repo, image.Digest)
	if err != nil || isPinned {
		return err
	}

	group := &f.Later
	if image.Unused >= limit {
		group = &f.Overdue
	}

	group.Count++
	if len(group.Examples) < maxUntaggedExamples && f.viewer.MayPush(repo) {
		group.Examples = append(group.Examples, Reference{Repo: repo, Tag: image.FormerTag, Digest: image.Digest})
	}
	return nil
}
