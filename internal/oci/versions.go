package oci

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Version is a version number that was parsed from a tag such as 1.12, v2.0.0-rc.1 or 3.4-alpine.
type Version struct {
	// numbers holds the dot-separated components without trailing zeros, so that 1.2 equals 1.2.0.
	numbers []uint64
	// IsBare is true for a single number without a leading "v", which may really be a build number, a date or a commit.
	IsBare bool
	// IsPrerelease is true if the suffix is known to mark a pre-release, as in 2.0-rc1.
	IsPrerelease bool
	suffix       string
}

var (
	versionTag       = regexp.MustCompile(`^([vV]?)(\d+(?:\.\d+)*)(.*)$`)
	prereleaseSuffix = regexp.MustCompile(
		`(?i)(^|[-_.])((alpha|beta|rc|pre|preview|dev|snapshot|nightly|canary)([-_.\d]|$)|[abm]\d{1,2}$)`)
	// releaseSuffix matches the empty suffix, and those that name only a base image or a platform.
	releaseSuffix = regexp.MustCompile(`^(-(alpine|slim|debian|ubuntu|ubi|distroless|buster|bullseye|bookworm|trixie|` +
		`focal|jammy|noble|linux|windows|amd64|arm64)(\d+(\.\d+)*)?)*$`)
	digitsOrText = regexp.MustCompile(`\d+|\D+`)
)

// ParseVersion parses a tag as a version number. It returns false if the tag doesn't look like one.
func ParseVersion(tag Tag) (Version, bool) {
	match := versionTag.FindStringSubmatch(string(tag))
	if match == nil {
		return Version{}, false
	}

	hasLeadingV := match[1] != ""
	numbers := match[2]
	v := Version{IsBare: !hasLeadingV && !strings.Contains(numbers, "."), suffix: match[3]}

	// A commit hash such as 3f2a1bc starts with a number too, but isn't a version.
	if v.IsBare && v.suffix != "" && v.suffix[0] != '-' {
		return Version{}, false
	}

	for part := range strings.SplitSeq(numbers, ".") {
		n, err := strconv.ParseUint(part, 10, 64)
		if err != nil {
			return Version{}, false
		}
		v.numbers = append(v.numbers, n)
	}

	for len(v.numbers) > 0 && v.numbers[len(v.numbers)-1] == 0 {
		v.numbers = v.numbers[:len(v.numbers)-1]
	}

	v.IsPrerelease = prereleaseSuffix.MatchString(v.suffix)
	return v, true
}

// IsKnownRelease reports whether the version is certainly a release, such as 3.4 or 3.4-alpine.
func (v Version) IsKnownRelease() bool { return releaseSuffix.MatchString(v.suffix) }

// Compare returns -1, 0 or 1 if v is lower than, equal to or higher than w. A pre-release is lower than its release,
// and a variant such as 3.4-alpine equals 3.4. A plain number such as 20261201 is lower than any version with a dot or
// a leading "v", so that a date or a build number can't outrank a release.
func (v Version) Compare(w Version) int {
	order := cmp.Or(
		compareBools(w.IsBare, v.IsBare),
		slices.Compare(v.numbers, w.numbers),
		compareBools(w.IsPrerelease, v.IsPrerelease),
	)
	if order != 0 || !v.IsPrerelease {
		return order
	}

	vParts := digitsOrText.FindAllString(v.suffix, -1)
	wParts := digitsOrText.FindAllString(w.suffix, -1)
	return slices.CompareFunc(vParts, wParts, compareSuffixParts)
}

// compareSuffixParts compares two numbers by value, so that rc.9 is lower than rc.10, and anything else as text.
func compareSuffixParts(a, b string) int {
	numberA, errA := strconv.ParseUint(a, 10, 64)
	numberB, errB := strconv.ParseUint(b, 10, 64)
	if errA != nil || errB != nil {
		return cmp.Compare(a, b)
	}

	return cmp.Compare(numberA, numberB)
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
