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
	// versionWord matches a word that can't be a package's name, such as 643, v4.1, 5.6.0-1 or 2024a, but not 7zip or v8.
	versionWord = regexp.MustCompile(`^(v?\d+\.\d.*|\d+[a-z]?\d*)$`)
	// versionStart matches the beginning of any version, including one with a prefix, such as go1.21 or b3561.
	versionStart = regexp.MustCompile(`^[a-z]{0,2}\d`)
	// fileVersion matches the end of a file name such as log4j-core-2.14.1.jar.
	fileVersion = regexp.MustCompile(`[-_/.]v?\d+\.\d.*`)
	// packageURLInText finds package URLs in a sentence or a list.
	packageURLInText = regexp.MustCompile(`\bpkg:[a-z]+/@?[\w./%+:-]+([@?#][^\s\pZ,;]*)?`)
	// goRelease finds a release of Go, such as go1.21.8. Scanners report it as the version of the package stdlib.
	goRelease = regexp.MustCompile(`\bgo(lang)? ?1\.\d`)

	// idInText finds the common IDs of vulnerabilities even inside a word, such as an advisory's URL.
	idInText = regexp.MustCompile(`cve-\d{4}-\d+|ghsa(-[a-z0-9]{4}){3}|[a-z]+-\d{4}:\d+`)
	// otherIDInText finds the IDs of other databases, such as go-2024-2687 and suse-su-2024:1234-1. It isn't a part of
	// idInText, because it would swallow the words around a common ID.
	otherIDInText = regexp.MustCompile(`[a-z][a-z0-9-]*-\d{4}([-:]\d+)+`)
)

// rangeWords holds the words with which advisories describe a range of versions.
var rangeWords = strings.Fields("version versions v before prior to through up from below and or of in earlier later")

// PackageNames returns the words to search for if a text combines a package with a version, as "xz-utils 5.6.0",
// "lodash@4", "openssl-3.0.7-1.el9" and package URLs do, or if it is a list. The words are in lower case, and can
// include the ID of a vulnerability. It returns nil for other texts.
func PackageNames(text string) []string {
	text = cleanSearchText(text)
	if vulnerabilityID.MatchString(text) {
		return nil
	}

	var names []string
	for _, match := range packageURLInText.FindAllString(text, -1) {
		purl, _ := splitPackageURL(cleanSearchText(match))
		names = append(names, strings.Fields(nameInPackageURL(purl))...)
	}
	if goRelease.MatchString(text) {
		names = append(names, "stdlib")
	}

	words, isCombined := namesInWords(packageURLInText.ReplaceAllString(text, " "))
	if len(names) == 0 && !isCombined {
		return nil
	}
	return append(names, words...)
}

// namesInWords returns the words of a text that could be names of packages, without their versions. It also reports
// whether the text has a version or is a list, as opposed to a single name.
func namesInWords(text string) (names []string, isCombined bool) {
	isPhrase := strings.ContainsFunc(text, unicode.IsSpace)
	isList := strings.ContainsAny(text, ",;")

	// A leading @ belongs to the name of a scoped package, such as @babel/core.
	hasVersion := strings.LastIndexByte(text, '@') > 0 || (isPhrase && strings.ContainsFunc(text, unicode.IsDigit))

	words := strings.FieldsFunc(text, separatesWords)
	for i, word := range words {
		name := fileVersion.ReplaceAllString(word, "")
		hasVersion = hasVersion || name != word || (i > 0 && versionStart.MatchString(word))

		name = strings.Trim(name, ".-_/")
		isProse := i > 0 && slices.Contains(rangeWords, name)
		if name != "" && !isProse && !versionWord.MatchString(name) {
			names = append(names, name)
		}
	}

	// A few names look like versions, such as 7z.
	if len(names) == 0 && len(words) > 1 {
		names = words[:1]
	}
	return names, hasVersion || isList
}

// PossibleIDs returns the words of a search text that could be IDs of vulnerabilities, in lower case. The caller puts
// their aliases into Query.Aliases. Looking those up reads reports, so each word appears only once, and a text that is
// too long for a search has none.
func PossibleIDs(text string) []string {
	text = cleanSearchText(text)
	if len(text) > maxSearchText {
		return nil
	}

	words := PackageNames(text)
	if len(words) == 0 {
		words = []string{text}
	}

	words = slices.DeleteFunc(words, func(word string) bool { return strings.Count(word, "-") < 2 })

	text = strings.ReplaceAll(text, "–", "-") // Word processors turn hyphens into dashes.
	words = slices.Concat(words, idInText.FindAllString(text, -1), otherIDInText.FindAllString(text, -1))

	slices.Sort(words)
	return slices.Compact(words)
}

// cleanSearchText returns a text in lower case, without the punctuation that comes along when people copy a name out of
// a sentence. Names can begin with a dot, as ".NET" does.
func cleanSearchText(text string) string {
	const punctuation = ",;:!?*()[]\"'`“”‘’"
	isPunctuation := func(c rune) bool { return unicode.IsSpace(c) || strings.ContainsRune(punctuation, c) }

	text = strings.ReplaceAll(strings.ToLower(text), "\u2011", "-") // Web pages keep IDs together with this hyphen.
	text = strings.TrimLeftFunc(text, isPunctuation)
	return strings.TrimRightFunc(text, func(c rune) bool { return c == '.' || isPunctuation(c) })
}

// separatesWords reports whether a character isn't among those of which the names of packages consist.
func separatesWords(c rune) bool {
	return !unicode.IsLetter(c) && !unicode.IsDigit(c) && !strings.ContainsRune(".-_/+", c)
}

// nameInPackageURL returns the name under which reports list a package, given its URL without a version.
func nameInPackageURL(purl string) string {
	kind, name, _ := strings.Cut(strings.TrimPrefix(purl, "pkg:"), "/")
	if slices.Contains([]string{"golang", "npm", "composer"}, kind) {
		return name
	}
	return name[strings.LastIndexByte(name, '/')+1:] // The namespace names a distribution or a Maven group.
}

// foldName returns the form in which the names of packages are compared. Python takes "-", "_" and "." for the same
// character (PEP 503), and scanners differ in which of them they report. Maven has ":" after a group, where reports
// have "/".
func foldName(name string) string {
	return strings.Map(func(c rune) rune {
		switch c {
		case '_', '.':
			return '-'
		case ':':
			return '/'
		default:
			return unicode.ToLower(c)
		}
	}, name)
}

// withoutPunctuation removes what separates the words of a name, because an advisory's "7-Zip" is Debian's "7zip". It
// keeps the characters that are a part of a word, as in "c++" and "c#".
func withoutPunctuation(name string) string {
	return strings.Map(func(c rune) rune {
		if c != '#' && (unicode.IsPunct(c) || unicode.IsSpace(c)) {
			return -1
		}
		return c
	}, name)
}

// hasInPath reports whether a path has a name among its segments. Advisories give a Java package with its group, and a
// Go package that is only a part of the module that reports list.
func hasInPath(path, name string) bool {
	isScoped := strings.HasPrefix(path, "@") // @types/node has nothing to do with node.
	return name != "" && !isScoped && strings.Contains(path, name) && strings.Contains("/"+path+"/", "/"+name+"/")
}

// isNameWithNumber reports whether a text consists of a package's name and something that begins with a number, as
// "systemd-252-14.el9" does. Unlike a dotted version, that could also be a name, such as gcc-12.
func isNameWithNumber(text, name string) bool {
	rest, hasName := strings.CutPrefix(text, name)
	version := strings.TrimLeft(rest, "-_")
	return hasName && version != rest && versionStart.MatchString(version) && !vulnerabilityID.MatchString(text)
}
