package scan

import (
	"slices"
	"strings"

	"pier/api/client"
)

const (
	// namespaceDepth is the most path segments that a namespace can have.
	namespaceDepth = 3
	// maxCopies is how many repositories share one scan, because attaching its results takes time too.
	maxCopies = 20
)

// queue lets namespaces take turns at each level of their paths, so that a team gains nothing from having more
// repositories or nested namespaces.
type queue struct {
	pending  []client.ScanTarget // the images that are due, the most urgent first
	queued   map[imageKey]bool   // the members of pending
	turn     int
	lastTurn map[branch]int
}

// branch is a path prefix that competes for turns at one level.
type branch struct {
	level  int
	prefix string
}

func newQueue() queue { return queue{queued: map[imageKey]bool{}, lastTurn: map[branch]int{}} }

// branchesOf returns org/, org/a/ and org/a/ for the repository org/a/app.
func branchesOf(repo string) (branches [namespaceDepth]branch) {
	end := 0
	for level := range branches {
		end += strings.IndexByte(repo[end:], '/') + 1
		branches[level] = branch{level, repo[:end]}
	}
	return branches
}

// takeNext removes the most urgent image of the namespace that has waited longest, and returns it with its copies in
// other repositories. The queue must not be empty.
func (q *queue) takeNext() []client.ScanTarget {
	compareTurns := func(a, b branch) int { return q.lastTurn[a] - q.lastTurn[b] }
	next := slices.MinFunc(q.pending, func(a, b client.ScanTarget) int {
		ofA, ofB := branchesOf(a.Repository), branchesOf(b.Repository)
		return slices.CompareFunc(ofA[:], ofB[:], compareTurns)
	})

	q.turn++
	for _, b := range branchesOf(next.Repository) {
		q.lastTurn[b] = q.turn
	}

	copies := []client.ScanTarget{next}
	delete(q.queued, keyOf(next))
	for _, target := range q.pending {
		if target.Digest == next.Digest && q.queued[keyOf(target)] && len(copies) < maxCopies {
			copies = append(copies, target)
			delete(q.queued, keyOf(target))
		}
	}

	q.pending = slices.DeleteFunc(q.pending, func(t client.ScanTarget) bool { return !q.queued[keyOf(t)] })
	return copies
}
