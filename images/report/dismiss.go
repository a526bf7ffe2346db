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

// ids returns the ID of the vulnerability, followed by its aliases.
func (s attachedStatement) ids() []string { return append([]string{s.ID}, s.Aliases...) }

// dismissal returns what the findings that the statement dismisses have in common, or nil if it keeps them open.
func (s attachedStatement) dismissal() *Dismissal {
	if !s.Status.Dismisses() {
		return nil
	}
	return &Dismissal{Status: s.Status, Author: s.Author, Reason: s.Reason, Time: s.date()}
}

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
// dismissal is the result of statement.dismissal.
func (r *ruling) decide(statement attachedStatement, dismissal *Dismissal, id string) {
	before := len(r.undecided)

	// A statement about one CVE may list the whole advisory as an alias.
	isAboutAll := len(r.CVEs) == 0 || strings.EqualFold(statement.ID, r.ID)
	r.undecided = slices.DeleteFunc(r.undecided, func(cve string) bool { return isAboutAll || strings.EqualFold(cve, id) })

	switch {
	case len(r.undecided) == before:
	case dismissal == nil:
		r.undecided = nil
	case len(r.undecided) == 0:
		r.DismissedIn = statement.document
		r.Dismissal = dismissal
	}
}

// rulingsOf indexes the findings by those of their names, in upper case, that a statement or an allowlist mentions.
func (w *walk) rulingsOf(results []Result, statements []attachedStatement) map[string][]*ruling {
	isMentioned := make(map[string]bool)
	for _, entry := range w.rules.Allowlist {
		isMentioned[strings.ToUpper(entry.ID)] = true
	}
	for _, statement := range statements {
		for _, id := range statement.ids() {
			isMentioned[strings.ToUpper(id)] = true
		}
	}

	byID := make(map[string][]*ruling)
	for i := range results {
		var r *ruling
		for _, id := range results[i].Names() {
			id = strings.ToUpper(id)
			if !isMentioned[id] {
				continue
			}

			if r == nil {
				r = newRuling(&results[i])
			}
			byID[id] = append(byID[id], r)
		}
	}
	return byID
}

func newRuling(result *Result) *ruling {
	if len(result.CVEs) == 0 {
		return &ruling{Result: result, undecided: []string{result.ID}}
	}
	return &ruling{Result: result, undecided: slices.Clone(result.CVEs)}
}

// applyStatements dismisses the findings that are on an allowlist, or whose latest VEX statement says that they are
// fixed or don't affect the image. It returns them together with the findings that only VEX statements report.
func (w *walk) applyStatements(summary *Summary, results []Result) []Result {
	statements := statementsOf(summary)
	if len(statements) == 0 && len(w.rules.Allowlist) == 0 {
		return results
	}

	results = append(results, w.admittedFindings(summary, statements, w.rulingsOf(results, statements))...)
	byID := w.rulingsOf(results, statements)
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

		rulings := byID[strings.ToUpper(entry.ID)]
		if len(rulings) == 0 {
			continue
		}

		reason := entry.Reason + "; until " + entry.Expires.UTC().Format(time.DateOnly)
		statement := attachedStatement{
			Statement: &Statement{ID: entry.ID, Status: StatusAllowlisted, Reason: reason},
			document:  &Attached{By: entry.By},
		}
		dismissal := statement.dismissal()

		for _, r := range rulings {
			r.decide(statement, dismissal, entry.ID)
		}
		summary.Expires = Earliest(summary.Expires, entry.Expires)
	}
}

func (w *walk) applyStatement(summary *Summary, statement attachedStatement, byID map[string][]*ruling) {
	dismissal := statement.dismissal()
	dismisses := dismissal != nil
	images := []digest.Digest{w.image, summary.Digest, statement.document.Subject}
	var isRelevant, isApplied bool

	for _, id := range statement.ids() {
		for _, r := range byID[strings.ToUpper(id)] {
			w.comparisonsLeft -= statement.cost() + len(r.undecided)/10
			if w.comparisonsLeft < 0 {
				return
			}

			// A document that wasn't read may withdraw the statement.
			counts := !dismisses || (summary.IsComplete() && w.trust.countsStatements(statement.document))
			isRelevant = true

			if counts && w.covers(statement.Statement, images, *r.Finding) {
				isApplied = true
				r.decide(statement, dismissal, id)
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
			admitted = append(admitted, Result{Finding: &finding, Source: statement.document})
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
