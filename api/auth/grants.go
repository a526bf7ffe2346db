package auth

import (
	"errors"
	"fmt"
	"slices"

	"pier/internal/pattern"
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
const Everything = pattern.All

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

func checkPattern(text string) error {
	_, err := pattern.ParseStrict(text)
	return err
}

func isEverybody(subject string) bool { return subject == Anonymous || subject == Authenticated }
