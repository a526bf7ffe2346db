package report

import "slices"

// Threshold says which findings and caveats fail a gate, both in `pier scan run` and in policies.
type Threshold struct {
	// FailOn is the name of the lowest severity that fails.
	FailOn string
	// Fixable lets the findings pass that have no fixed version.
	Fixable bool
	// AllowUnknown lets an image pass that the scanner couldn't assess.
	AllowUnknown bool
}

// Rejects reports whether an open finding fails the gate.
func (t Threshold) Rejects(severity Severity, isFixable bool) bool {
	return severity >= parseSeverity(t.FailOn) && (isFixable || !t.Fixable)
}

// Obstacles returns the caveats that fail the gate.
func (t Threshold) Obstacles(caveats []Caveat) []Caveat {
	return slices.DeleteFunc(slices.Clone(caveats), func(caveat Caveat) bool {
		return t.AllowUnknown && (caveat == EndOfLife || caveat == NoPackages)
	})
}
