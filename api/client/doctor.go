package client

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// These are the severity levels of a Finding. A warning may need attention later, while a problem needs it now.
const (
	LevelOK      = "ok"
	LevelWarning = "warning"
	LevelProblem = "problem"
)

// Finding is the result of one diagnostic check on one node.
type Finding struct {
	// Node is the name of the node that the finding belongs to.
	Node string `json:"node"`
	// Check is the short name of the check.
	Check CheckName `json:"check"`
	// Level is `ok`, `warning` (may need attention later) or `problem` (needs attention now).
	Level string `json:"level"`
	// Critical is true for a problem that makes valid pushes or pulls fail, or that has lost data.
	Critical bool `json:"critical,omitempty"`
	// FailingSince is when a node's work began to fail. Only the findings about such work have this field.
	FailingSince time.Time `json:"failing_since,omitzero"`
	// Message describes what the check found, in English.
	Message string `json:"message"`
	// Remedy tells the administrator how to fix a warning or a problem.
	Remedy string `json:"remedy,omitempty"`
	// MessageText is `message` split into a format and values, for translation. It is omitted if the message has no
	// values.
	MessageText *Text `json:"message_text,omitempty"`
	// RemedyText is `remedy` split into a format and values. It is omitted in the same cases as `message_text`.
	RemedyText *Text `json:"remedy_text,omitempty"`

	// IsOfCluster is true for a finding about the whole cluster, which names a node only because that node has run the
	// check. It isn't sent to other nodes.
	IsOfCluster bool `json:"-"`
}

// IsFailingWork reports whether the finding is about work that keeps failing, rather than the result of a check.
func (f Finding) IsFailingWork() bool { return !f.FailingSince.IsZero() }

// Fine returns a Finding with LevelOK, which reports that the named check passed.
func Fine(check CheckName, message string) Finding {
	return Finding{Check: check, Level: LevelOK, Message: message}
}

// Warning returns a finding that may need an administrator's attention later. The message and the remedy can be plain
// strings if they are constants or error messages. Otherwise, build them with Textf, so that the web UI can translate
// it.
func Warning[M, R string | Text](check CheckName, message M, remedy R) Finding {
	return Finding{
		Check:       check,
		Level:       LevelWarning,
		Message:     fmt.Sprint(message),
		Remedy:      fmt.Sprint(remedy),
		MessageText: textWithValues(message),
		RemedyText:  textWithValues(remedy),
	}
}

// Problem returns a finding that reports something broken or unprotected. It takes the same arguments as Warning.
func Problem[M, R string | Text](check CheckName, message M, remedy R) Finding {
	finding := Warning(check, message, remedy)
	finding.Level = LevelProblem
	return finding
}

// Critical returns a problem that makes valid pushes or pulls fail, or that has lost data. Such a problem raises a
// critical alert. It takes the same arguments as Warning.
func Critical[M, R string | Text](check CheckName, message M, remedy R) Finding {
	finding := Problem(check, message, remedy)
	finding.Critical = true
	return finding
}

// urgency is lowest for the findings that people should read first.
func (f Finding) urgency() int {
	switch {
	case f.Critical:
		return 0
	case f.Level == LevelProblem && f.Check == ReachCheck: // A node that doesn't answer often causes the other problems.
		return 1
	case f.Level == LevelProblem:
		return 2
	case f.Level == LevelWarning:
		return 3
	}
	return 4
}

// withoutStart returns the message without the time at which the work began to fail, which differs between nodes.
func (f Finding) withoutStart() string {
	if !f.IsFailingWork() {
		return f.Message
	}
	return strings.Replace(f.Message, f.FailingSince.UTC().Format(time.RFC3339), "", 1)
}

// MergeFindings prepares findings for people to read, with the worst first. A finding that several nodes have appears
// once, with all their names in Node. Findings that differ only in their messages follow one another, and only the last
// has their remedy.
func MergeFindings(findings []Finding) []Finding {
	type kind struct {
		check         CheckName
		level, remedy string
	}

	findings = slices.Clone(findings)
	slices.SortStableFunc(findings, func(x, y Finding) int { return cmp.Compare(x.urgency(), y.urgency()) })

	var order []kind
	groups := make(map[kind][]Finding)
	for _, finding := range findings {
		key := kind{check: finding.Check, level: finding.Level, remedy: finding.Remedy}
		group := groups[key]
		if group == nil {
			order = append(order, key)
		}

		i := slices.IndexFunc(group, func(other Finding) bool { return other.withoutStart() == finding.withoutStart() })
		if i < 0 {
			groups[key] = append(group, finding)
		} else {
			group[i] = mergeTwo(group[i], finding)
		}
	}

	var merged []Finding
	for _, key := range order {
		group := groups[key]
		for i := range len(group) - 1 {
			group[i].Remedy = ""
			group[i].RemedyText = nil
		}
		merged = append(merged, group...)
	}

	return merged
}

// mergeTwo returns one finding for the same fault on two nodes. Work counts as failing since the earlier of two times.
func mergeTwo(first, second Finding) Finding {
	first.Node += ", " + second.Node

	if second.FailingSince.Before(first.FailingSince) {
		first.FailingSince = second.FailingSince
		first.Message = second.Message
		first.MessageText = second.MessageText
	}
	return first
}

// textWithValues returns message if it is a Text that has values, and nil otherwise.
func textWithValues(message any) *Text {
	if text, ok := message.(Text); ok && len(text.Values) > 0 {
		return &text
	}
	return nil
}

// Diagnose runs the checks of `pier doctor` on all nodes, and returns their findings.
var Diagnose = Call[None, []Finding]{Path: "/doctor", Right: MayMonitor, Read: true}
