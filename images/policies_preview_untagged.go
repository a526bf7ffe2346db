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

// ForecastUntagged predicts which untagged images are removed earlier. It leaves out the images that are pinned or in
// use. It reads the images of only those repositories whose period becomes shorter, and fails like Forecast.
func (i *Images) ForecastUntagged(ctx context.Context, viewer Viewer, preview Preview) (UntaggedForecast, error) {
	state := i.Catalog.state

	mayChangePeriod := func(n int) bool {
		c := preview.Plan.Changes[n]
		changesPeriod := c.Was.KeepUntagged != c.Now.KeepUntagged || c.Was.Undo != c.Now.Undo
		return changesPeriod || !slices.Equal(c.Was.Except, c.Now.Except)
	}
	if !slices.ContainsFunc(preview.Plan.changesAround(preview.Change.Now.Pattern), mayChangePeriod) {
		return UntaggedForecast{}, nil
	}

	lists, err := preview.inUseLists(state)
	if err != nil {
		return UntaggedForecast{}, err
	}

	f := untaggedForecaster{images: i, state: state, viewer: viewer, lists: lists, plan: preview.Plan}
	err = preview.eachRepository(ctx, viewer, func(repo oci.Repo) (bool, error) {
		return true, f.addRepository(ctx, repo)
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
	plan   PolicyPlan
}

func (f *untaggedForecaster) addRepository(ctx context.Context, repo oci.Repo) error {
	_, before, err := f.state.PoliciesWith(f.plan.Before, string(repo))
	if err != nil {
		return err
	}

	_, after, err := f.state.PoliciesWith(f.plan.After, string(repo))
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
