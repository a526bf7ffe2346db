package client

import "slices"

// MaxExcluded is the number of repositories at which UpstreamChange.Excluded is cut off.
const MaxExcluded = 100

// NewlyExcluded returns some of the mirrored repositories that can be pulled now, but that the request's allow list
// would block. plan must make the PlanUpstream call, whose errors NewlyExcluded returns.
func (r UpstreamRequest) NewlyExcluded(plan func(PlanRequest) (UpstreamChange, error)) ([]string, error) {
	if r.Settings["allow"] == "" {
		return nil, nil
	}

	// The previews leave out the scheduled sync, because planning it would list every tag at the upstream.
	settings := UpstreamSettings{"allow": r.Settings["allow"], "ahead": "", "tags": "", "platform": "", "every": ""}
	preview := PlanRequest{Name: r.Name, Settings: settings}

	after, err := plan(preview)
	if err != nil || len(after.Excluded) == 0 {
		return nil, err
	}

	delete(settings, "allow")
	before, err := plan(preview)
	if err != nil || before.Settings["allow"] == after.Settings["allow"] {
		return nil, err
	}

	// Lists that were cut off can't be compared.
	if len(after.Excluded) >= MaxExcluded {
		return after.Excluded, nil
	}

	return slices.DeleteFunc(after.Excluded, func(name string) bool { return slices.Contains(before.Excluded, name) }), nil
}
