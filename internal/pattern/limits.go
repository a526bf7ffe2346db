package pattern

// This file has the limits for users and teams that concern patterns. docs/reference/limits.md
// publishes them, and test/repo/limits_test.go compares the values.

// These limits bound the CPU time that the patterns of a team can cost. They apply to new input, and never to what is
// already stored.
const (
	// maxTotalSize is the total length of the patterns in one policy, filter or trust rule.
	maxTotalSize = 2048
	// maxFloatingSize is how much of that may follow a *. Such text is compared at every position of a name, so it costs
	// about a hundred times as much.
	maxFloatingSize = 64
	// maxSegments is the number of path segments in the pattern of a grant or policy.
	maxSegments = 8
)
