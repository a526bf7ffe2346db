package ui

import (
	"context"
	"maps"
	"slices"
	"strings"

	"pier/api/ui/html"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// pageGroups is the number of groups on one page. It leaves each group at least three of the PageRows rows.
const pageGroups = 15

// groupName returns the upstream of a mirrored repository, and the outermost namespace of any other, if it has one.
func (e *listEntry) groupName() string {
	if e.upstream != "" || !strings.Contains(e.name, "/") {
		return e.upstream
	}
	return string(pattern.TopLevel(e.name))
}

// groupEntries groups sorted repositories. It returns the namespaces in the given order, and then the mirrored
// registries.
func groupEntries(entries []*listEntry, order string) []*listEntry {
	local := map[string]*listEntry{}
	mirrored := map[string]*listEntry{}

	for _, entry := range entries {
		groups := local
		if entry.upstream != "" {
			groups = mirrored
		}

		name := entry.groupName()
		group := groups[name]
		if group == nil {
			group = &listEntry{name: name, upstream: entry.upstream}
			groups[name] = group
		}

		group.Add(entry.Totals)
		group.members = append(group.members, entry)
	}

	sorted := func(byName map[string]*listEntry) []*listEntry {
		groups := slices.Collect(maps.Values(byName))
		sortEntries(groups, order)
		return groups
	}
	return slices.Concat(sorted(local), sorted(mirrored))
}

// rowsPerGroup returns how many repositories each group can show, so that together they have at most PageRows rows.
func rowsPerGroup(groups []*listEntry) int {
	for limit := PageRows; limit > 1; limit-- {
		rows := 0
		for _, group := range groups {
			rows += min(group.Count, limit)
		}

		if rows <= PageRows {
			return limit
		}
	}
	return 1
}

// addGroups fills the page with groups of the given sorted repositories.
func (l *repositoryList) addGroups(ctx context.Context, entries []*listEntry) error {
	groups := l.paginate(groupEntries(entries, l.page.View.Sort), pageGroups)
	limit := rowsPerGroup(groups)

	for _, group := range groups {
		rows, err := l.rows(ctx, group.members[:min(limit, group.Count)])
		if err != nil {
			return err
		}
		shown := html.RepositoryGroup{Totals: group.Totals, Name: group.name, URL: l.groupURL(group), Rows: rows}

		// Mirrored content doesn't count against the quota for pushes.
		if group.upstream != "" {
			l.page.Mirrored = append(l.page.Mirrored, shown)
			continue
		}

		if namespace := pattern.Namespace(group.name); namespace != "" {
			shown.Quotas, err = l.quotasOn(l.session, oci.Repo(group.members[0].name), string(namespace.Pattern()))
			if err != nil {
				return err
			}
		}
		l.page.Local = append(l.page.Local, shown)
	}
	return nil
}

// groupURL returns the address that lists a whole group, with the current filters and order.
func (l *repositoryList) groupURL(group *listEntry) string {
	view := l.page.View
	switch {
	case group.upstream != "":
		view.Upstream = group.upstream
	case group.name == "":
		view.TopLevel = true
	default:
		view.Path = html.Path(group.name+"/", "")
	}
	return view.URL(0)
}
