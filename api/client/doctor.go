package client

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
}

// Fine is the finding of a check that found no fault.
func Fine(check, message string) Finding {
	return Finding{Check: check, Level: LevelOK, Message: message}
}

// Warning is a finding that may need an administrator later.
func Warning(check, message, remedy string) Finding {
	return Finding{Check: check, Level: LevelWarning, Message: message, Remedy: remedy}
}

// Problem is a finding that something is broken or unprotected.
func Problem(check, message, remedy string) Finding {
	return Finding{Check: check, Level: LevelProblem, Message: message, Remedy: remedy}
}

// Diagnose has all nodes check themselves and each other.
var Diagnose = Call[None, []Finding]{Path: "/doctor", Right: MayMonitor, Read: true}
