package admin

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images"
	"pier/images/overview"
	"pier/images/report"
	"pier/internal/model"
	"pier/internal/oci"
)

// Finder searches the SBOMs and vulnerability reports that are attached to images.
type Finder struct {
	images   *images.Images
	overview *overview.Overview
}

func (f Finder) routes() []route {
	return []route{
		callRoute(client.Find, latest(f.Find)),
		callRoute(client.CountScanFindings, latest(f.countScan)),
	}
}

// Find returns one page of the packages and vulnerabilities that match a query, from the repositories that the caller
// may pull. It returns an *apierr.Error with status 400 if the query or the repository pattern is invalid.
func (f Finder) Find(ctx context.Context, s *httpguard.Session, in client.FindRequest) (client.Found, error) {
	selected, err := httpguard.ParsePattern(in.Pattern)
	if err != nil {
		return client.Found{}, err
	}

	if in.InUse && !s.SeesInUse() {
		return client.Found{}, httpguard.ErrLogin
	}

	scope, err := f.prepareScope(ctx, s, in)
	if err != nil {
		return client.Found{}, err
	}

	query := report.Query{Text: in.Text, Severity: in.Severity, Fixable: in.Fixable}
	found := client.Found{Names: report.PackageNames(in.Text)}
	if ids := report.PossibleIDs(in.Text); len(ids) > 0 {
		view, err := f.overview.View(ctx, s, "")
		if err != nil {
			return client.Found{}, err
		}

		for _, id := range ids {
			query.Aliases = append(query.Aliases, view.Aliases(ctx, id)...)
		}

		slices.Sort(query.Aliases)
		query.Aliases = slices.Compact(query.Aliases)
		found.Aliases = query.Aliases
		found.AliasesPending = view.Total().Counting > 0
	}

	search, err := f.images.Reports.NewSearch(query, scope)
	if err != nil {
		return client.Found{}, model.Blame("text", invalid(err))
	}
	search.Complete = in.Complete

	// Finish the repository in which the previous page ended.
	name, position, _ := strings.Cut(in.After, ":")
	if name != "" && selected.Match(name) && s.MayPull(oci.Repo(name)) {
		more, err := search.Repository(ctx, oci.Repo(name), position)
		if err != nil || !more {
			return withResults(found, search), err
		}
	}

	err = s.EachRepository(ctx, in.Pattern, name, func(repo oci.Repo) (bool, error) {
		return search.Repository(ctx, repo, "")
	})
	return withResults(found, search), err
}

func (f Finder) prepareScope(ctx context.Context, s *httpguard.Session, in client.FindRequest) (report.Scope, error) {
	if in.After == "" && !in.InUse {
		if err := awaitRecentPulls(ctx, s, f.images.Leases); err != nil {
			return nil, err
		}
	}
	return f.images.Catalog.SearchScope(s, in.InUse)
}

func withResults(found client.Found, search *report.Search) client.Found {
	found.Matches = convertAll(search.Matches, clientMatch)
	found.Searched = client.Searched(search.Coverage)
	found.Vulnerabilities = slices.Sorted(maps.Keys(search.Vulnerabilities))
	found.Next = search.Next
	return found
}

func clientMatch(found report.Match) client.Match {
	match := client.Match{
		Repository: string(found.Repo),
		Tags:       toStrings(found.Tags),
		Digest:     found.Digest.String(),
		Platform:   found.Platform,
		Package:    found.Package,
		Version:    found.Version,
		ID:         found.ID,
		Fixed:      found.Fixed,
		Aliases:    found.Aliases,
		URL:        found.URL,
		Location:   found.Location,
		Report:     found.Attachment.String(),
		Pushed:     found.Pushed,
		Created:    found.Created,
		By:         found.By,
	}
	if found.ID != "" {
		match.Severity = found.Severity.String()
	}

	if found.Dismissal != nil {
		match.Dismissal = DescribeDismissal(found.Dismissal, found.DismissedIn, found.DismissedBy)
	}
	return match
}

// DescribeDismissal converts a dismissal for clients and pages, given the attachment that holds it and who pushed that.
func DescribeDismissal(dismissal *report.Dismissal, attachment digest.Digest, by string) *client.Dismissal {
	return &client.Dismissal{
		Status: string(dismissal.Status),
		Author: dismissal.Author,
		Reason: dismissal.Reason,
		Report: attachment.String(),
		By:     by,
	}
}
