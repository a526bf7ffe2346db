package cluster

import (
	"errors"
	"testing"

	"pier/internal/model"
)

// checksums turns a text into a history. Each character is the checksum at one log index, counted from 1. A dot stands
// for an index at which the node didn't commit, and an exclamation mark for an entry of another term.
func checksums(text string) []model.StateChecksum {
	var history []model.StateChecksum
	for i, sum := range text {
		checksum := model.StateChecksum{Index: uint64(i + 1), Term: 1, Sum: uint64(sum)}
		if sum == '!' {
			checksum.Term = 2
		}
		if sum != '.' {
			history = append(history, checksum)
		}
	}

	return history
}

func TestMajorityOfChecksumsDecides(t *testing.T) {
	cases := map[string]struct {
		own    string
		voters []string
		index  uint64
		err    error
	}{
		"a single node":                    {"ab", []string{"ab"}, 2, nil},
		"one voter is unreachable":         {"ab", []string{"ab", "ab", ""}, 2, nil},
		"most voters are unreachable":      {"ab", []string{"ab", "", ""}, 0, errNoComparison},
		"commits at different indexes":     {"ab.d", []string{"ab.d", ".bc", "a.c"}, 2, nil},
		"another voter differs":            {"ab", []string{"ab", "ab", "ax"}, 2, nil},
		"this voter differs":               {"ax", []string{"ax", "ab", "ab"}, 2, errOutvoted},
		"this non-voter differs":           {"ax", []string{"ab", "ab", ""}, 2, errOutvoted},
		"outvoted at an earlier index":     {"axy", []string{"axy", "abc", "ab"}, 2, errOutvoted},
		"all differ":                       {"ax", []string{"ax", "ay", "az"}, 2, errStatesDiffer},
		"two against two":                  {"a", []string{"a", "a", "b", "b"}, 1, errStatesDiffer},
		"an old agreement settles nothing": {"abc", []string{"abc", "axy", "a"}, 2, errStatesDiffer},
		"the logs differ":                  {".b", []string{".b", ".!", ".!"}, 0, errNoComparison},
	}

	for name, c := range cases {
		var reports [][]model.StateChecksum
		for _, voter := range c.voters {
			reports = append(reports, checksums(voter))
		}

		decisive, err := tally(checksums(c.own), reports)
		if decisive.Index != c.index || !errors.Is(err, c.err) {
			t.Errorf("%s: tally of the checksums = index %d, %v; want %d, %v", name, decisive.Index, err, c.index, c.err)
		}
	}
}
