package auth

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Right is what a grant allows on the repositories that match its pattern.
type Right uint8

// The rights. Push includes Pull, and Admin includes all. Admin on ** allows changing the cluster. Backup and
// Monitor are rights on the cluster, and are granted only on **.
const (
	Pull Right = 1 << iota
	Push
	Delete
	Admin
	Backup
	Monitor
)

// rightNames are the names in commands and in the API, in the order of the constants.
var rightNames = []string{"pull", "push", "delete", "admin", "backup", "monitor"}

// repositoryRights are the names of the rights on single repositories.
var repositoryRights = []string{"pull", "push", "delete", "admin"}

// ParseRight parses pull, push, delete, admin, backup or monitor.
func ParseRight(s string) (Right, error) {
	if i := slices.Index(rightNames, s); i >= 0 {
		return 1 << i, nil
	}
	return 0, fmt.Errorf("right %q: want pull, push, delete or admin, or on **, backup or monitor", s)
}

func (r Right) String() string {
	for i, name := range rightNames {
		if r == 1<<i {
			return name
		}
	}
	return "none"
}

// Everything is the pattern that matches all repositories. A grant of Admin on it also allows changing the cluster.
const Everything = "**"

// Anonymous is the subject of grants that apply to every caller, with or without credentials.
const Anonymous = "anonymous"

// Authenticated is the subject of grants that apply to every user and robot, also to the users of providers.
const Authenticated = "authenticated"

const (
	maxPattern = 255
)

// Grant gives a subject a right on the repositories that match a pattern. The subject is a user, a robot, group:NAME,
// authenticated or anonymous.
type Grant struct {
	Subject string
	Right   Right
	Pattern string
}

func (g Grant) String() string { return g.Subject + " " + g.Right.String() + " " + g.Pattern }

// Validate checks the syntax. It doesn't check whether the subject exists.
func (g Grant) Validate() error {
	var faults []error
	if g.Right.String() == "none" {
		faults = append(faults, fmt.Errorf("right %d is unknown", g.Right))
	}
	if g.Subject == Anonymous && g.Right == Admin {
		faults = append(faults, errors.New("anonymous can't have admin: any client could change everything"))
	}
	if g.Subject == Authenticated && g.Right == Admin || g.Right == Backup && isEverybody(g.Subject) {
		faults = append(faults, fmt.Errorf("%s can't have %s; grant it to a user, a robot or a group", g.Subject, g.Right))
	}
	if g.Right > Admin && g.Pattern != Everything {
		faults = append(faults, fmt.Errorf("%s is a right on the whole cluster; grant it on **", g.Right))
	}
	return errors.Join(append(faults, checkSubject(g.Subject), checkPattern(g.Pattern))...)
}

// checkPattern accepts a repository name with wildcards: * matches any characters within a segment, and ** matches any
// number of whole segments. At the end of the pattern, ** matches at least one segment.
func checkPattern(p string) error {
	if p == "" || len(p) > maxPattern {
		return fmt.Errorf("pattern %.80q: want 1 to %d characters", p, maxPattern)
	}
	before := ""
	for segment := range strings.SplitSeq(p, "/") {
		switch {
		case segment == "":
			return fmt.Errorf("pattern %q: a segment is empty; remove the leading, trailing or double slash", p)
		case segment == Everything && before == Everything:
			return fmt.Errorf("pattern %q: write ** instead of **/**", p)
		case segment != Everything && strings.Contains(segment, "**"):
			return fmt.Errorf("pattern %q: ** must be a whole segment; use * for a part of a segment", p)
		}
		for _, c := range []byte(segment) {
			if (c < 'a' || c > 'z') && (c < '0' || c > '9') && strings.IndexByte("._-*", c) < 0 {
				return fmt.Errorf("pattern %q: use only lower-case letters, digits and . _ - / *", p)
			}
		}
		before = segment
	}
	return nil
}

func isEverybody(subject string) bool { return subject == Anonymous || subject == Authenticated }
