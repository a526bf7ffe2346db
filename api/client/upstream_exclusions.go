package client

import (
	"maps"
	"slices"
)

// MaxExcluded is the number of repositories at which UpstreamChange.Excluded is cut off.
const MaxExcluded = 100

// NewlyExcluded returns some of the mirrored repositories that can be pulled now, but that the request's settings
// "allow" and "also-public" would block. plan must make the PlanUpstream call, whose errors are returned.
func (r UpstreamRequest) NewlyExcluded(plan func(PlanRequest) (UpstreamChange, error)) ([]string, error) {
	selection := r.Settings.selection()
	if len(selection) == 0 {
		return nil, nil
	}

	// The previews leave out the scheduled sync, because planning it would list every tag at the upstream.
	withoutSync := UpstreamSettings{"ahead": "", "tags": "", "platform": "", "every": ""}
	maps.Copy(selection, withoutSync)

	after, err := plan(PlanRequest{Name: r.Name, Settings: selection})
	if err != nil || len(after.Excluded) == 0 {
		return nil, err
	}

	before, err := plan(PlanRequest{Name: r.Name, Settings: withoutSync})
	if err != nil || maps.Equal(before.Settings.selection(), after.Settings.selection()) {
		return nil, err
	}

	// Lists that were cut off can't be compared.
	if len(after.Excluded) >= MaxExcluded {
		return after.Excluded, nil
	}

	return slices.DeleteFunc(after.Excluded, func(name string) bool { return slices.Contains(before.Excluded, name) }), nil
}

// selection returns those of the settings that decide which repositories are mirrored.
func (s UpstreamSettings) selection() UpstreamSettings {
	selection := UpstreamSettings{}
	for _, name := range []string{"allow", "also-public"} {
		if value, ok := s[name]; ok {
			selection[name] = value
		}
	}
	return selection
}
