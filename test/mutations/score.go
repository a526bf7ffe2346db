package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
)

// target is a package, and the results that its tests must keep achieving.
type target struct {
	dir string
	// minScore is the recorded score, in percent.
	minScore float64
	// maxUncovered is how many mutants gremlins may leave out. Otherwise, removing a test could raise the score.
	maxUncovered int
	equivalents  []equivalent
}

// equivalent is a mutant that changes no result, so that no test can kill it.
type equivalent struct {
	file string
	// code is the changed line, as the suite prints it.
	code   string
	reason string
}

func (e equivalent) matches(m mutant) bool { return e.file == m.file && e.code == m.code }

// judge prints the package's score and the mutants that weren't killed. It returns an error if the results are worse
// than the recorded ones.
func (t target) judge(out io.Writer, mutants []mutant) error {
	var kills, unbuilt int
	var survivors, excused, uncovered []mutant

	for _, m := range mutants {
		isEquivalent := slices.ContainsFunc(t.equivalents, func(e equivalent) bool { return e.matches(m) })

		switch {
		case m.status == killed:
			kills++
		case m.status == notViable:
			unbuilt++
		case m.status == notCovered:
			uncovered = append(uncovered, m)
		case isEquivalent:
			excused = append(excused, m)
		default:
			survivors = append(survivors, m)
		}
	}

	score := 100 * float64(kills) / float64(max(1, kills+len(survivors)))
	fmt.Fprintf(out, "%s: %.1f%% (%d killed, %d survived; apart from %d equivalent, %d not covered, %d not compiled)\n",
		t.dir, score, kills, len(survivors), len(excused), len(uncovered), unbuilt)

	for _, m := range survivors {
		fmt.Fprintln(out, "  survived:   ", m)
	}
	for _, m := range uncovered {
		fmt.Fprintln(out, "  not covered:", m)
	}

	var problems []error
	if score < t.minScore {
		problems = append(problems, fmt.Errorf("the score has fallen from %.1f%% to %.1f%%; add tests", t.minScore, score))
	}
	if len(uncovered) > t.maxUncovered {
		problems = append(problems, fmt.Errorf("%d mutants aren't covered, instead of %d; add tests, or raise maxUncovered "+
			"for a new constant or case clause", len(uncovered), t.maxUncovered))
	}

	for _, e := range t.equivalents {
		if !slices.ContainsFunc(excused, e.matches) {
			problems = append(problems, fmt.Errorf("no mutant %q survives in %s; remove it from the list", e.code, e.file))
		}
	}
	return errors.Join(problems...)
}
