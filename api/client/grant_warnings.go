package client

// MissingStep begins the warnings that say what a new account, group or rule still needs in order to work. A program
// that makes a series of changes can ignore them, because its next change may be that step.
const MissingStep = "a step is missing: "

// SubjectRequest names the subject of grants.
type SubjectRequest struct {
	// Subject is the name of a user or a robot, `group:NAME`, `authenticated` or `anonymous`.
	Subject string `json:"subject" api:"optional"`
}

// GrantWarning describes a name in a grant that matches nothing. Either `group` or `pattern` is set.
type GrantWarning struct {
	// Group is the name of a group that has no known members.
	Group string `json:"group,omitempty"`
	// Pattern is a pattern that matches no repository.
	Pattern string `json:"pattern,omitempty"`
	// Suggestion is a similar group or pattern that does match, if there is one.
	Suggestion string `json:"suggestion,omitempty"`
}

// String returns the warning in English.
func (w GrantWarning) String() string {
	text := w.Pattern + " matches no repository yet"
	if w.Group != "" {
		text = "the group " + w.Group + " has no known members"
	}

	if w.Suggestion != "" {
		text += "; did you mean " + w.Suggestion + "?"
	}
	return text
}

var (
	// CheckGrants returns the names in a subject's grants that match nothing, and may therefore be misspelled.
	CheckGrants = Call[SubjectRequest, []GrantWarning]{
		Path: "/access/check", Stability: Internal, Right: MayManage, Read: true,
	}
)
