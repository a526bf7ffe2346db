package report

import (
	"slices"
	"strings"
	"time"

	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// Trust says whose word a gate or a webhook takes. Findings count whoever has reported them. A nil *Trust stands for
// pages and searches, which take everyone's word.
type Trust struct {
	// Scanner reports whether the author of a scan can vouch for an image.
	Scanner func(*Attached) bool
	// Author reports whether the author of a VEX document can dismiss findings. If it is nil, every author can.
	Author func(*Attached) bool
	// Also lists accounts, and upstreams in the form upstream:NAME. Author decides whether those accounts count.
	Also []string
	// Namespace selects the allowlists: those of this namespace, of the ones around it, and of the administrators.
	Namespace pattern.Namespace
	// RulesOf, unless it is empty, is the new name of the repository, whose allowlists and policies apply instead.
	RulesOf oci.Repo
	// MaxAge, unless it is 0, is how long a scan counts as recent, instead of the age that applies to the repository.
	MaxAge time.Duration
}

func (t *Trust) countsScan(scan *Attached) bool {
	return t == nil || (scan.namesSubject && t.Scanner(scan))
}

// countsStatements requires an account's document to name its image, because any pusher can point a tag such as
// sha256-….att at a manifest that someone else has written for another image.
func (t *Trust) countsStatements(vex *Attached) bool {
	if t == nil || t.Author == nil {
		return true
	}
	if upstream, isMirrored := strings.CutPrefix(vex.By, fsm.ByUpstream); isMirrored {
		return slices.Contains(t.Also, "upstream:"+upstream)
	}
	return vex.namesSubject && t.Author(vex)
}

func (t *Trust) countsEntry(entry fsm.AllowlistEntry) bool {
	return t == nil || entry.Namespace.Includes(t.Namespace)
}
