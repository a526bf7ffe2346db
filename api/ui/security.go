package ui

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/ui/html"
	"pier/images/inspect"
	"pier/images/overview"
	"pier/images/report"
)

// maxSecurityTags is how many tags of an image the Security pages show.
const maxSecurityTags = 4

// securityPages shows the findings and signatures of all images that the visitor may pull.
type securityPages struct{ *UI }

func (p securityPages) route() {
	p.mux.Handle("GET /-/security", p.page(needs(httpguard.Catalog), p.overview))
	p.mux.Handle("GET /-/vulnerability", p.page(needs(httpguard.Catalog), p.vulnerability))
}

// overview lists the images that need attention, or their totals, as selected by the parameters "tab" and "pattern".
func (p securityPages) overview(r *http.Request, s *httpguard.Session) (html.Body, error) {
	view, scope, err := p.view(r.Context(), s, strings.TrimSpace(r.URL.Query().Get("pattern")))
	if err != nil {
		return nil, err
	}

	total := view.Total()
	page := html.Security{
		SecurityScope: scope,
		Tab:           r.URL.Query().Get("tab"),
		Critical:      total.BySeverity[report.Critical],
		CriticalInUse: total.CriticalInUse,
		High:          total.WithHigh,
		Unsigned:      total.Unsigned,
	}

	var listed []overview.ListedImage
	switch page.Tab {
	case "namespaces":
		totals := namespaceTotals(view)
		page.Paging = requestedPage(r, len(totals))
		page.Namespaces = totals[page.First-1 : page.Last]
	case "high":
		listed, page.Paging = requestedImages(r, view.WithSeverity(report.High))
	case "unscanned":
		listed, page.Paging = requestedImages(r, view.Incomplete())
	case "unsigned":
		listed, page.Paging = requestedImages(r, view.Unsigned())
	default:
		page.Tab = "critical"
		listed, page.Paging = requestedImages(r, view.WithSeverity(report.Critical))
	}

	ctx, cancel := inspect.WithPageTimeout(r.Context(), detailTimeout)
	defer cancel()

	for _, image := range listed {
		row := p.row(image)
		if page.Tab == "unsigned" {
			row.Signed = signedOf(p.images.Signatures.Describe(ctx, image.Reference))
		}
		page.Rows = append(page.Rows, row)
	}
	return page, nil
}

// namespaceTotals returns a row for each top-level namespace, starting with the one that has the most critical images.
func namespaceTotals(view *overview.SecurityView) []html.NamespaceTotal {
	var rows []html.NamespaceTotal
	for name, tally := range view.ByNamespace() {
		rows = append(rows, html.NamespaceTotal{
			Name:       name,
			Images:     tally.Images,
			Critical:   tally.BySeverity[report.Critical],
			High:       tally.WithHigh,
			Incomplete: tally.Incomplete,
		})
	}

	slices.SortFunc(rows, func(a, b html.NamespaceTotal) int {
		return cmp.Or(b.Critical-a.Critical, b.High-a.High, cmp.Compare(a.Name, b.Name))
	})
	return rows
}

// view returns what the visitor may see of the repositories that match a pattern. An anonymous visitor who may pull
// nothing is asked to log in.
func (p securityPages) view(
	ctx context.Context, s *httpguard.Session, pattern string,
) (*overview.SecurityView, html.SecurityScope, error) {
	view, err := p.cfg.Overview.View(ctx, s, pattern)
	if err != nil {
		return nil, html.SecurityScope{}, err
	}

	total := view.Total()
	return view, html.SecurityScope{
		Pattern:    pattern,
		Images:     total.Images,
		Incomplete: total.Incomplete,
		Failed:     total.Failed,
		Unreadable: total.Unreadable,
		Withheld:   view.Withheld(),
		Counting:   total.Counting,
	}, nil
}

// requestedImages returns the page of a list that starts at the parameter "from".
func requestedImages(r *http.Request, list overview.ImageList) ([]overview.ListedImage, html.Paging) {
	paging := requestedPage(r, list.Len())
	return list.Slice(paging.First-1, paging.Last), paging
}

// requestedPage places the page that starts at the parameter "from" within a list of the given length.
func requestedPage(r *http.Request, length int) html.Paging {
	query := r.URL.Query()
	from, _ := strconv.Atoi(query.Get("from"))

	return pageAt(from, PageRows, length, func(offset int) string {
		query.Set("from", strconv.Itoa(offset))
		return r.URL.Path + "?" + query.Encode()
	})
}

// pageAt places a page of up to size entries, which starts at the index from, within a list of the given length. linkTo
// returns the URL of the page that starts at another index.
func pageAt(from, size, length int, linkTo func(offset int) string) html.Paging {
	from = max(min(from, length-1), 0)
	to := min(from+size, length)

	paging := html.Paging{First: from + 1, Last: to, Total: length}
	if from > 0 {
		paging.Previous = linkTo(max(from-size, 0))
	}
	if to < length {
		paging.Next = linkTo(to)
	}
	return paging
}

func (p securityPages) row(image overview.ListedImage) html.SecurityRow {
	row := html.SecurityRow{
		Repository: string(image.Repo),
		Reference:  "@" + image.Digest.String(),
		InUse:      image.InUse,
		Counts:     severityCountsOf(image.Counts),
		Critical:   image.Critical,
		Reported:   image.Reported,
		Scanned:    image.Scanned,
		Unreadable: image.Unreadable,
		Failure:    image.Failure,
		Weaknesses: textsOf(image.Weaknesses),
	}

	if tags := p.catalog.ListedNames(image.Repo, image.Digest); len(tags) > 0 {
		row.Reference = ":" + tags[0]
		row.OtherTags = tags[1:min(len(tags), maxSecurityTags)]
	}
	return row
}
