package report

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// People paste a package together with its version from an advisory, in many notations. Versions in images carry the
// suffixes of distributions, and advisories give ranges, so comparing them could hide an affected image. A search
// therefore looks for the name alone, and shows the versions. In doubt, it lists too much.

var (
	// versionWord matches a word that is a version unless it comes first, as in "less 643" or "lodash v4".
	versionWord = regexp.MustCompile(`^v?\d+([-.+_]|$)`)
	// leadingVersion matches a word that is a version wherever it stands. Names such as 389-ds have no dot.
	leadingVersion = regexp.MustCompile(`^v?\d+\.\d`)
	// dottedNumber finds a version with a prefix, such as go1.21.0.
	dottedNumber = regexp.MustCompile(`\d\.\d`)
	numberSuffix = regexp.MustCompile(`^[-_]\d`)
	// fileVersion matches the end of a file name such as log4j-core-2.14.1.jar.
	fileVersion = regexp.MustCompile(`[-_/]v?\d+\.\d.*`)
)

// rangeWords holds the words with which advisories describe a range of versions.
var rangeWords = strings.Fields(
	"version versions v before prior to through up from below and or of in earlier later including - – * x")

// PackageNames returns the names to search for if a text combines a package with a version, as "xz-utils 5.6.0",
// "lodash@4", "openssl-3.0.7-1.el9" and package URLs do. The names are in lower case. It returns nil for other texts.
func PackageNames(text string) []string {
	text = strings.ToLower(strings.TrimSpace(text))
	if vulnerabilityID.MatchString(text) {
		return nil
	}
	if purl, _ := splitPackageURL(text); purl != "" {
		return strings.Fields(nameInPackageURL(purl))
	}

	// A leading @ belongs to the name of a scoped package, such as @babel/core.
	hasVersion := strings.LastIndexByte(text, '@') > 0

	var names []string
	for i, word := range strings.FieldsFunc(text, separatesVersion) {
		name := fileVersion.ReplaceAllString(word, "")
		isVersion := versionWord.MatchString(word) && (i > 0 || leadingVersion.MatchString(word))
		hasVersion = hasVersion || isVersion || name != word || (i > 0 && dottedNumber.MatchString(word))

		isProse := i > 0 && slices.Contains(rangeWords, word)
		if name != "" && !isVersion && !isProse {
			names = append(names, name)
		}
	}

	if !hasVersion {
		return nil
	}
	return names
}

func separatesVersion(c rune) bool {
	return unicode.IsSpace(c) || strings.ContainsRune("@:=<>≤≥~^!#,;|()[]\"'`", c)
}

// nameInPackageURL returns the name under which reports list a package, given its URL without a version.
func nameInPackageURL(purl string) string {
	kind, name, _ := strings.Cut(strings.TrimPrefix(purl, "pkg:"), "/")
	if slices.Contains([]string{"golang", "npm", "composer"}, kind) {
		return name
	}
	return name[strings.LastIndexByte(name, '/')+1:] // The namespace names a distribution or a Maven group.
}

// isNameWithNumber reports whether a text consists of a package's name and something that begins with a number, as
// "systemd-252-14.el9" does. Unlike a dotted version, that could also be a name, such as gcc-12.
func isNameWithNumber(text, name string) bool {
	rest, hasName := strings.CutPrefix(text, name)
	return hasName && numberSuffix.MatchString(rest) && !vulnerabilityID.MatchString(text)
}
