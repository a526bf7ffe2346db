package report

import (
	"cmp"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

var digestPattern = regexp.MustCompile(`sha(256|512):[0-9a-f]+`)

// covers reports whether a statement is about a finding in the image that has the given digests.
func (w *walk) covers(statement *Statement, images []digest.Digest, finding Finding) bool {
	isPackage := func(c Component) bool {
		// Pier doesn't evaluate ranges of versions, so a range can reopen a finding, but never dismisses one.
		if strings.HasPrefix(c.Version, "vers:") && !statement.Status.Dismisses() {
			c.Version = ""
		}
		return namesPackage(c, finding)
	}

	return len(statement.Products) == 0 || slices.ContainsFunc(statement.Products, func(product Product) bool {
		if len(product.Subcomponents) == 0 {
			// A bare name such as "nginx" may be a package, and then says nothing about the rest of the image nginx.
			isBareName := !strings.ContainsAny(cmp.Or(product.Name, product.ID), "/:") && !strings.HasPrefix(product.ID, "pkg:")
			return isPackage(product.Component) || (!isBareName && w.namesImage(product.Component, images))
		}

		isProgram := namesPackage(product.Component, Finding{PURL: finding.Program})
		return slices.ContainsFunc(product.Subcomponents, isPackage) && (isProgram || w.namesImage(product.Component, images))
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
