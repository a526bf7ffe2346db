package auth

import (
	"errors"
	"fmt"
	"slices"

	"pier/internal/model"
	"pier/internal/pattern"
)

// Right is a permission that a grant confers on the repositories that match its pattern.
type Right uint16

// These are the permissions. Push implies Pull, and Admin implies all but Owner. Admin on the pattern ** also allows
// administering the cluster. Backup and Monitor apply to the whole cluster, and can only be granted on **. Report
// allows reporting images as in use, which protects them from retention policies and garbage collection. Owner is
// granted on PREFIX/**. It implies Admin, and allows managing the robots, grants and rules of that namespace.
// Scan lies between Pull and Push: it also allows reading unsigned images, and attaching SBOMs and reports.
const (
	Pull Right = 1 << iota
	Push
	Delete
	Admin
	Backup
	Monitor
	Report
	Owner
	Scan

	// use is never granted. It is implied by every permission that implies Pull, except Scan.
	use
)

// rightNames lists the permissions as they are spelled in commands and in the API, in the order of the constants.
var rightNames = []string{"pull", "push", "delete", "admin", "backup", "monitor", "report", "owner", "scan"}

// repositoryRights lists the permissions that a token's repository scope can name, in the order of the constants.
var repositoryRights = []string{"pull", "push", "delete", "admin"}

// ParseRight parses the name of a permission, such as "pull". The error for an unknown name lists the valid ones.
func ParseRight(s string) (Right, error) {
	if i := slices.Index(rightNames, s); i >= 0 {
		return 1 << i, nil
	}
	return 0, fmt.Errorf("permission %q: want pull, push, delete, scan, admin, owner, backup, monitor or report", s)
}

// String returns the permission's name, or "none" if r isn't exactly one known permission.
func (r Right) String() string {
	for i, name := range rightNames {
		if r == 1<<i {
			return name
		}
	}
	return "none"
}

// Includes reports whether having the permission r implies having want.
func (r Right) Includes(want Right) bool {
	switch r {
	case want, Owner:
		return true
	case Admin:
		return want != Owner
	case Push:
		return want == Pull || want == Scan || want == use
	case Scan:
		return want == Pull
	default:
		return r == Pull && want == use
	}
}

// IsClusterWide reports whether the permission can be granted only on the whole registry, that is, on the pattern **.
func (r Right) IsClusterWide() bool { return r == Backup || r == Monitor }

// Everything is the pattern that matches all repositories. Granting Admin on it also allows administering the cluster.
const Everything = pattern.All

// Anonymous is the subject of grants that apply to every caller, with or without credentials.
const Anonymous = "anonymous"

// Authenticated is the subject of grants that apply to every user and robot, including users from identity providers.
const Authenticated = "authenticated"

// maxPattern is the maximum length in bytes of the repository name in a token scope.
const maxPattern = 255

// Grant gives a subject a permission on the repositories that match a pattern. The subject is the name of a user or
// robot, "group:NAME", "authenticated" or "anonymous".
type Grant struct {
	Subject string
	Right   Right
	Pattern string
	// Delegated is true if an owner has made the grant, rather than an administrator.
	Delegated bool
}

// String formats the grant as subject, permission and pattern, for example "alice push team/**".
func (g Grant) String() string {
	return g.Subject + " " + g.Right.String() + " " + g.Pattern
}

// Validate checks that the grant is well-formed, and that it doesn't give everyone a dangerous permission. The error
// lists every problem that it finds. Validate doesn't check whether the subject exists.
func (g Grant) Validate() error {
	var errs []error
	switch {
	case g.Right.String() == "none":
		errs = append(errs, fmt.Errorf("permission %d is unknown", g.Right))
	case g.Subject == Anonymous && g.Right == Admin:
		errs = append(errs, model.Blame("subject",
			errors.New("anonymous can't have admin: any client could change everything")))
	case g.Subject == Anonymous && g.Right == Report:
		errs = append(errs, model.Blame("subject",
			errors.New("anonymous can't have report, because each in-use list needs an owner")))
	case IsEverybody(g.Subject) && slices.Contains([]Right{Admin, Owner, Backup, Scan}, g.Right):
		errs = append(errs, model.Blame("subject",
			fmt.Errorf("%s can't have %s; grant it to a user, a robot or a group", g.Subject, g.Right)))
	}

	if g.Right.IsClusterWide() && g.Pattern != Everything {
		errs = append(errs, model.Blame("pattern",
			fmt.Errorf("%s is a permission on the whole cluster; grant it on **", g.Right)))
	}

	if _, isNamespace := pattern.Pattern(g.Pattern).Namespace(); g.Right == Owner && !isNamespace {
		errs = append(errs, model.Blame("pattern",
			errors.New("owner is a permission on a namespace; grant it on PREFIX/**, such as team/**")))
	}

	errs = append(errs, model.Blame("subject", checkSubject(g.Subject)), model.Blame("pattern", checkPattern(g.Pattern)))
	return errors.Join(errs...)
}

func checkPattern(text string) error {
	_, err := pattern.ParseStrict(text)
	return err
}

// IsEverybody reports whether a subject is Anonymous or Authenticated, whose grants apply to every account.
func IsEverybody(subject string) bool {
	return subject == Anonymous || subject == Authenticated
}
