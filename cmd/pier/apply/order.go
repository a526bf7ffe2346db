package apply

import (
	"cmp"
	"slices"
)

// stage says when a change runs. The stages ensure that an interrupted run allows no more than either the old or the
// new configuration: first the cluster is narrowed to what both allow, and then it is widened to the new one.
type stage int

const (
	// stageNarrow is for changes that allow nothing new.
	stageNarrow stage = iota
	// stageSwitch is for changes that allow some things and forbid others.
	stageSwitch
	// stageWiden is for changes that forbid nothing.
	stageWiden
	// stageCleanUp is for removing entries that have become redundant, and for changes that affect no permission.
	stageCleanUp
	// stageCaller is for changes that may log the caller out.
	stageCaller
)

// placeholder is a name that matches nothing. It tells an administrator who finds it where it came from.
const placeholder = "unfinished-pier-apply"

// stageOf returns the stage for a change that forbids or allows something, or does both.
func stageOf(narrows, widens bool) stage {
	switch {
	case narrows && widens:
		return stageSwitch
	case widens:
		return stageWiden
	default:
		return stageNarrow
	}
}

// addInterim gives a change a first step, and returns that step. The step's calls must reduce the entry to what both
// its old and its new version allow.
func (c *Change) addInterim() *Change {
	c.interim = &Change{Action: c.Action, Kind: c.Kind, Name: c.Name, Interim: true, stage: stageNarrow}
	return c.interim
}

// inSafeOrder sorts changes by stage, and inserts their interim steps. Within a stage, the changes keep their order.
func inSafeOrder(planned []Change) []Change {
	switches := 0
	for _, change := range planned {
		if change.stage == stageSwitch {
			switches++
		}
	}

	var steps []Change
	for _, change := range planned {
		// A single switch leads straight from the old configuration to the new one, so clients are spared the interim.
		isOnlySwitch := change.stage == stageSwitch && switches == 1
		if change.interim != nil && !isOnlySwitch {
			steps = append(steps, *change.interim)
			change.stage = stageWiden
		}
		steps = append(steps, change)
	}

	return Merge(steps)
}

// Merge combines the plans for several namespaces, so that access is narrowed in all before it is widened in any.
func Merge(plans ...[]Change) []Change {
	steps := slices.Concat(plans...)
	slices.SortStableFunc(steps, func(a, b Change) int { return cmp.Compare(a.stage, b.stage) })
	return steps
}

// missing returns the elements of a that b lacks.
func missing(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return slices.Contains(b, s) })
}

// intersection returns the elements of a that b has too.
func intersection(a, b []string) []string {
	return missing(a, missing(a, b))
}

// union returns the elements of both lists. If one list has them all, union returns that list, preferably b.
func union(a, b []string) []string {
	if len(missing(a, b)) == 0 {
		return b
	}
	return slices.Concat(a, missing(b, a))
}
