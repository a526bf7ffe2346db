package report

import (
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
)

// maxComparisons limits how many products and packages of VEX statements are compared with the findings of one image.
const maxComparisons = 100_000

// attachedStatement is a VEX statement together with its document.
type attachedStatement struct {
	*Statement
	document *Attached
}

// date returns when the statement was made. A date in the future is ignored, because no statement could override it.
func (s attachedStatement) date() time.Time { return Earliest(s.Time, s.document.attached) }

// cost returns how many comparisons it can take to check the statement against one finding.
func (s attachedStatement) cost() int {
	cost := 1
	for _, product := range s.Products {
		cost += 1 + len(product.Subcomponents)
	}
	return cost
}

// statementsOf returns the VEX statements of a summary, the latest first. If two have the same date, the one that keeps
// a finding open counts as later.
func statementsOf(summary *Summary) []attachedStatement {
	var open, dismissing []attachedStatement
	for _, document := range summary.Documents {
		for i := range slices.Backward(document.Statements) {
			if statement := (attachedStatement{&document.Statements[i], document}); statement.Status.Dismisses() {
				dismissing = append(dismissing, statement)
			} else {
				open = append(open, statement)
			}
		}
	}

	statements := append(open, dismissing...)
	slices.SortStableFunc(statements, func(a, b attachedStatement) int { return b.date().Compare(a.date()) })
	return statements
}

// ruling collects the decisions about one finding. An advisory is dismissed only if each of its CVEs is.
type ruling struct {
	*Result
	undecided []string
}

// decide applies a statement that names the finding by the given ID, unless later statements have decided already.
func (r *ruling) decide(statement attachedStatement, id string) {
	before := len(r.undecided)

	// A statement about one CVE may list the whole advisory as an alias.
	isAboutAll := len(r.CVEs) == 0 || strings.EqualFold(statement.ID, r.ID)
	r.undecided = slices.DeleteFunc(r.undecided, func(cve string) bool { return isAboutAll || strings.EqualFold(cve, id) })

	switch {
	case len(r.undecided) == before:
	case !statement.Status.Dismisses():
		r.undecided = nil
	case len(r.undecided) == 0:
		r.DismissedIn = statement.document
		r.Dismissal = &Dismissal{
			Status: statement.Status,
			Author: statement.Author,
			Reason: statement.Reason,
			Time:   statement.date(),
		}
	}
}

// rulingsOf indexes the findings by their names in upper case.
func rulingsOf(results []Result) map[string][]*ruling {
	byID := make(map[string][]*ruling)

	for i, result := range results {
		r := &ruling{Result: &results[i], undecided: slices.Clone(result.CVEs)}
		if len(result.CVEs) == 0 {
			r.undecided = []string{result.ID}
		}

		for _, id := range result.Names() {
			id = strings.ToUpper(id)
			byID[id] = append(byID[id], r)
		}
	}
	return byID
}

// applyStatements dismisses the findings that are on an allowlist, or whose latest VEX statement says that they are
// fixed or don't affect the image. It returns them together with the findings that only VEX statements report.
func (w *walk) applyStatements(summary *Summary, results []Result) []Result {
	statements := statementsOf(summary)
	if len(statements) == 0 && len(w.rules.Allowlist) == 0 {
		return results
	}

	results = append(results, w.admittedFindings(summary, statements, rulingsOf(results))...)
	byID := rulingsOf(results)
	w.applyAllowlist(summary, byID)

	// Start with the latest statement, so that reaching the limit can't leave a withdrawn dismissal in effect.
	for _, statement := range statements {
		w.applyStatement(summary, statement, byID)

		if w.comparisonsLeft < 0 {
			summary.Omitted = union(summary.Omitted, []digest.Digest{statement.document.Manifest})
			break
		}
	}
	return results
}

func (w *walk) applyAllowlist(summary *Summary, byID map[string][]*ruling) {
	now := time.Now()

	for _, entry := range w.rules.Allowlist {
		if !now.Before(entry.Expires) || !w.trust.countsEntry(entry) {
			continue
		}

		for _, r := range byID[strings.ToUpper(entry.ID)] {
			reason := entry.Reason + "; until " + entry.Expires.UTC().Format(time.DateOnly)
			statement := &Statement{ID: entry.ID, Status: StatusAllowlisted, Reason: reason}
			r.decide(attachedStatement{statement, &Attached{By: entry.By}}, entry.ID)
			summary.Expires = Earliest(summary.Expires, entry.Expires)
		}
	}
}

func (w *walk) applyStatement(summary *Summary, statement attachedStatement, byID map[string][]*ruling) {
	dismisses := statement.Status.Dismisses()
	images := []digest.Digest{w.image, summary.Digest, statement.document.Subject}
	var isRelevant, isApplied bool

	for _, id := range append([]string{statement.ID}, statement.Aliases...) {
		for _, r := range byID[strings.ToUpper(id)] {
			w.comparisonsLeft -= statement.cost() + len(r.undecided)/10
			if w.comparisonsLeft < 0 {
				return
			}

			// A document that wasn't read may withdraw the statement.
			counts := !dismisses || (summary.IsComplete() && w.trust.countsStatements(statement.document))
			isRelevant = true

			if counts && w.covers(statement.Statement, images, r.Finding) {
				isApplied = true
				r.decide(statement, id)
			}
		}
	}

	if dismisses && isRelevant && !isApplied {
		summary.Ignored++
	}
}

// admittedFindings returns an unrated finding for each vulnerability that affects the image according to a VEX
// statement, although no scan reports it.
func (w *walk) admittedFindings(summary *Summary, statements []attachedStatement, known map[string][]*ruling) []Result {
	isKnown := func(id string) bool {
		_, found := known[strings.ToUpper(id)]
		return found
	}

	var admitted []Result
	for _, statement := range statements {
		if statement.Status != StatusAffected || isKnown(statement.ID) || slices.ContainsFunc(statement.Aliases, isKnown) {
			continue
		}

		images := []digest.Digest{w.image, summary.Digest, statement.document.Subject}
		if finding, ok := w.affectedPart(statement.Statement, images); ok {
			known[strings.ToUpper(statement.ID)] = nil
			admitted = append(admitted, Result{Finding: finding, Source: statement.document})
		}
	}
	return admitted
}

// affectedPart describes the first product of a statement as a finding. It skips the products that are other images.
func (w *walk) affectedPart(statement *Statement, images []digest.Digest) (Finding, bool) {
	finding := Finding{ID: statement.ID, Aliases: statement.Aliases, Title: statement.Reason}

	for _, product := range statement.Products {
		name, _ := imageNameOf(product.Component)
		if name != "" && !w.namesImage(product.Component, images) {
			continue
		}

		if len(product.Subcomponents) > 0 {
			finding.Program = product.ID
			finding.PURL = product.Subcomponents[0].ID
		} else if name == "" {
			finding.PURL = product.ID
		}

		finding.Package, finding.Version = splitPackageURL(finding.PURL)
		return finding, true
	}

	return finding, len(statement.Products) == 0
}
