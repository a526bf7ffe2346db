package fsm

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Version is the version in a tag such as 1.12, v2.0.0-rc.1 or 3.4-alpine.
type Version struct {
	numbers    []uint64 // without trailing zeros, so that 1.2 equals 1.2.0
	bare       bool     // one number without a v, which may be a build number, a date or a commit
	prerelease bool
	suffix     string
}

var (
	versionTag       = regexp.MustCompile(`^([vV]?)(\d+(?:\.\d+)*)(.*)$`)
	prereleaseSuffix = regexp.MustCompile(
		`(?i)(^|[-_.])((alpha|beta|rc|pre|preview|dev|snapshot|nightly|canary)([-_.\d]|$)|[abm]\d{1,2}$)`)
	digitsOrText = regexp.MustCompile(`\d+|\D+`)
)

// ParseVersion returns the version in a tag, and reports whether the tag is one.
func ParseVersion(t Tag) (Version, bool) {
	m := versionTag.FindStringSubmatch(string(t))
	if m == nil {
		return Version{}, false
	}
	v := Version{bare: m[1] == "" && !strings.Contains(m[2], "."), suffix: m[3]}
	if v.bare && v.suffix != "" && v.suffix[0] != '-' { // a commit such as 3f2a1bc
		return Version{}, false
	}
	for part := range strings.SplitSeq(m[2], ".") {
		n, err := strconv.ParseUint(part, 10, 64)
		if err != nil {
			return Version{}, false
		}
		v.numbers = append(v.numbers, n)
	}
	for len(v.numbers) > 0 && v.numbers[len(v.numbers)-1] == 0 {
		v.numbers = v.numbers[:len(v.numbers)-1]
	}
	v.prerelease = prereleaseSuffix.MatchString(v.suffix)
	return v, true
}

// Compare returns -1, 0 or 1 if v is lower than, equal to or higher than w. A pre-release is lower than its release,
// and a variant such as 3.4-alpine equals 3.4. A bare number such as 20261201 is lower than all other versions, so that
// it can't displace a release.
func (v Version) Compare(w Version) int {
	c := cmp.Or(compareBools(w.bare, v.bare), slices.Compare(v.numbers, w.numbers),
		compareBools(w.prerelease, v.prerelease))
	if c != 0 || !v.prerelease {
		return c
	}
	return slices.CompareFunc(digitsOrText.FindAllString(v.suffix, -1), digitsOrText.FindAllString(w.suffix, -1),
		func(a, b string) int {
			m, errA := strconv.ParseUint(a, 10, 64)
			n, errB := strconv.ParseUint(b, 10, 64)
			if errA == nil && errB == nil {
				return cmp.Compare(m, n)
			}
			return cmp.Compare(a, b)
		})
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
