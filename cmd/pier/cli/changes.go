package cli

// Change says what a command would do to one thing. The JSON of a dry run has a list of them, so that a script needs
// to parse no sentence.
type Change struct {
	// Action is "add", "change", "remove" or "publish".
	Action string `json:"action"`
	// Kind is what the thing is, such as "repository".
	Kind string `json:"kind"`
	// Name is empty if the kind alone identifies the thing, such as the cluster's secret.
	Name string `json:"name,omitempty"`
	// Tags and Bytes say how much the change affects. They are nil if the command doesn't know that.
	Tags  *uint64 `json:"tags,omitempty"`
	Bytes *int64  `json:"bytes,omitempty"`
}

// Adds returns the changes that add the named things of one kind.
func Adds(kind string, names ...string) []Change { return changesTo("add", kind, names) }

// Alters returns the changes that modify the named things of one kind.
func Alters(kind string, names ...string) []Change { return changesTo("change", kind, names) }

// Removes returns the changes that remove the named things of one kind.
func Removes(kind string, names ...string) []Change { return changesTo("remove", kind, names) }

func changesTo(action, kind string, names []string) []Change {
	var changes []Change
	for _, name := range names {
		changes = append(changes, Change{Action: action, Kind: kind, Name: name})
	}

	return changes
}

// dryRun is what a dry run prints with -o json, unless its Effect has a Preview.
type dryRun struct {
	Summary    string   `json:"summary"`
	Details    []string `json:"details,omitempty"`
	Changes    []Change `json:"changes"`
	Incomplete bool     `json:"incomplete,omitempty"`
	Refused    bool     `json:"refused,omitempty"`
}

func (e Effect) asJSON() any {
	if e.Preview != nil {
		return e.Preview
	}

	return dryRun{
		Summary:    e.Summary,
		Details:    e.Details,
		Changes:    append([]Change{}, e.Changes...), // Scripts can't iterate over null.
		Incomplete: e.Incomplete,
		Refused:    e.Refused,
	}
}
