package client

import "fmt"

// The levels of a finding. A warning may need an administrator later; a problem needs one now.
const (
	LevelOK      = "ok"
	LevelWarning = "warning"
	LevelProblem = "problem"
)

// Finding is the result of one check on one node. Remedy says what to do.
type Finding struct {
	Node    string `json:"node"`
	Check   string `json:"check"`
	Level   string `json:"level"`
	Message string `json:"message"`
	Remedy  string `json:"remedy,omitempty"`
	// MessageText and RemedyText hold the format and the values of Message and Remedy, for translation. They are absent
	// for a text without values, and in findings from nodes of version 0.1.0.
	MessageText *Text `json:"message_text,omitempty"`
	RemedyText  *Text `json:"remedy_text,omitempty"`
}

// Fine is the finding of a check that found no fault.
func Fine(check, message string) Finding {
	return Finding{Check: check, Level: LevelOK, Message: message}
}

// Warning returns a finding that may need an administrator later. Pass a constant or the text of an error as a string,
// and build any other message or remedy with Textf, so that pages can translate it.
func Warning[M, R string | Text](check string, message M, remedy R) Finding {
	return Finding{
		Check:       check,
		Level:       LevelWarning,
		Message:     fmt.Sprint(message),
		Remedy:      fmt.Sprint(remedy),
		MessageText: textWithValues(message),
		RemedyText:  textWithValues(remedy),
	}
}

// Problem returns a finding that something is broken or unprotected. Its arguments are those of Warning.
func Problem[M, R string | Text](check string, message M, remedy R) Finding {
	finding := Warning(check, message, remedy)
	finding.Level = LevelProblem
	return finding
}

// textWithValues returns message if it is a Text that has values, and nil otherwise.
func textWithValues(message any) *Text {
	if text, ok := message.(Text); ok && len(text.Values) > 0 {
		return &text
	}
	return nil
}

// Diagnose has all nodes check themselves and each other.
var Diagnose = Call[None, []Finding]{Path: "/doctor", Right: MayMonitor, Read: true}
