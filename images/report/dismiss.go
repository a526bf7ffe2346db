package report

import (
	"cmp"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// maxComparisons limits how many products and packages of VEX statements are compared with the findings of one image.
const maxComparisons = 100_000

var digestPattern = regexp.MustCompile(`sha(256|512):[0-9a-f]+`)

// attachedStatement is a VEX statement together with its document.
type attachedStatement struct {
	*Statement
	document *Attached
}

// date returns when the statement was made. A date in the future is ignored, because no statement could override it.
func (s attachedStatement) date() time.Time {
	if s.Time.IsZero() || s.Time.After(s.document.Pushed) {
		return s.document.Pushed
	}
	return s.Time
}

// applyVEX dismisses each finding whose latest VEX statement says that it is fixed or doesn't affect the image.
func (w *walk) applyVEX(summary *Summary, results []Result) {
	var statements []attachedStatement
	for _, document := range slices.Backward(summary.Documents) {
		for i := range document.Statements {
			statements = append(statements, attachedStatement{Statement: &document.Statements[i], document: document})
		}
	}
	if len(statements) == 0 {
		return
	}
	slices.SortStableFunc(statements, func(a, b attachedStatement) int { return a.date().Compare(b.date()) })

	byID := make(map[string][]*Result)
	for i := range results {
		for _, id := range results[i].IDs() {
			id = strings.ToUpper(id)
			byID[id] = append(byID[id], &results[i])
		}
	}

	// Start with the latest statement, so that reaching the limit can't leave a withdrawn dismissal in effect.
	decided := make(map[*Result]bool)
	for _, statement := range slices.Backward(statements) {
		var named []*Result
		for _, id := range append([]string{statement.ID}, statement.Aliases...) {
			named = append(named, byID[strings.ToUpper(id)]...)
		}

		w.comparisonsLeft -= len(named) * statement.cost()
		if w.comparisonsLeft < 0 {
			summary.Omitted = union(summary.Omitted, []digest.Digest{statement.document.Manifest})
			return
		}

		images := []digest.Digest{w.image, summary.Digest, statement.document.Subject}
		for _, result := range named {
			if !decided[result] && w.covers(statement.Products, images, result.Finding) {
				decided[result] = true
				statement.applyTo(result)
			}
		}
	}
}

// cost returns how many comparisons it can take to check the statement against one finding.
func (s attachedStatement) cost() int {
	cost := 1
	for _, product := range s.Products {
		cost += 1 + len(product.Subcomponents)
	}
	return cost
}

func (s attachedStatement) applyTo(result *Result) {
	if s.Status.Dismisses() {
		result.Dismissal = &Dismissal{Status: s.Status, Author: s.Author, Reason: s.Reason, Time: s.date()}
		result.DismissedIn = s.document
	}
}

// covers reports whether the products of a statement include a finding in the image that has the given digests.
func (w *walk) covers(products []Product, images []digest.Digest, finding Finding) bool {
	isPackage := func(c Component) bool { return namesPackage(c, finding) }

	return len(products) == 0 || slices.ContainsFunc(products, func(product Product) bool {
		if len(product.Subcomponents) == 0 {
			// A bare name such as "nginx" may be a package, and then says nothing about the rest of the image nginx.
			isBareName := !strings.ContainsAny(cmp.Or(product.Name, product.ID), "/:") && !strings.HasPrefix(product.ID, "pkg:")
			return isPackage(product.Component) || (!isBareName && w.namesImage(product.Component, images))
		}
		return slices.ContainsFunc(product.Subcomponents, isPackage) && w.namesImage(product.Component, images)
	})
}

// namesImage reports whether a product is the image that has the given digests. If the product has no digest, its name
// and its tag must fit. Only the last part of the name is compared, because images are copied between registries.
func (w *walk) namesImage(product Component, images []digest.Digest) bool {
	if d := digestPattern.FindString(unescaped(product.ID) + " " + product.Name + " " + product.Version); d != "" {
		return slices.Contains(images, digest.Digest(d))
	}

	name, tag := imageNameOf(product)
	if name != path.Base(string(w.repo)) {
		return false
	}
	if tag == "" {
		return true
	}

	tagged, err := w.state.ResolveTag(w.repo, oci.Tag(tag))
	return err == nil && slices.Contains(images, tagged)
}

// imageNameOf returns the last part of a product's name, and its tag if it has one. Both are empty for a package.
func imageNameOf(product Component) (name, tag string) {
	purlName, version := splitPackageURL(product.ID)

	switch {
	case strings.HasPrefix(purlName, "pkg:oci/"), strings.HasPrefix(purlName, "pkg:docker/"):
		_, query, _ := strings.Cut(product.ID, "?")
		qualifiers, _ := url.ParseQuery(query) // The valid qualifiers are returned in any case.
		return path.Base(purlName), cmp.Or(product.Version, version, qualifiers.Get("tag"))
	case purlName != "":
		return "", ""
	default:
		name, tag, _ = strings.Cut(path.Base(cmp.Or(product.Name, product.ID)), ":")
		return name, cmp.Or(product.Version, tag)
	}
}

// namesPackage reports whether a component is the package of a finding. Without a version, it stands for all versions.
func namesPackage(c Component, finding Finding) bool {
	name, version := splitPackageURL(c.ID)
	foundName, foundVersion := splitPackageURL(finding.PURL)

	version = cmp.Or(c.Version, version)
	if version != "" && version != finding.Version && version != foundVersion {
		return false
	}

	switch {
	case name != "" && foundName != "":
		return name == foundName
	case finding.Package == "":
		return false
	case name != "":
		return strings.HasSuffix(name, "/"+strings.ToLower(groupWithSlash(finding.Package)))
	default:
		return strings.EqualFold(cmp.Or(c.Name, c.ID), finding.Package)
	}
}

// splitPackageURL splits a package URL into a name such as "pkg:deb/debian/zlib" and a version. It drops the
// qualifiers, on which tools disagree. Both results are empty if the text isn't a package URL.
func splitPackageURL(purl string) (name, version string) {
	if !strings.HasPrefix(purl, "pkg:") {
		return "", ""
	}

	name = purl
	if end := strings.IndexAny(name, "?#"); end >= 0 {
		name = name[:end]
	}
	if at := strings.LastIndexByte(name, '@'); at > strings.LastIndexByte(name, '/') {
		name, version = name[:at], name[at+1:]
	}
	return strings.ToLower(unescaped(name)), unescaped(version)
}

// unescaped decodes percent-encoding. It returns malformed text unchanged.
func unescaped(text string) string {
	if decoded, err := url.PathUnescape(text); err == nil {
		return decoded
	}
	return text
}
