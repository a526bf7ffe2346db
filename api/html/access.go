package html

import (
	"time"

	"pier/api/client"
)

// Subject is what has grants: a user, a robot, a group or everyone.
type Subject struct {
	Name  string // as in grants, such as alice, group:dev or anonymous
	Title string // the name alone
	Kind  string // user, robot, group or public; the last stands for anonymous and authenticated
	Self  bool   // the subject is the visitor
	// Provider checks the password of a user; it is empty if the cluster does.
	Provider string
	Bound    bool // the user has logged in at the provider
	Disabled bool
	State    string // of a robot: active, expiring or expired
	Tokens   []client.PersonalToken
	Expires  time.Time // of a robot
	Secret   bool      // the robot has a secret
	Groups   []string  // of a user
	Members  []string  // of a group
	Grants   []client.Grant
}

// Tab is a part of the page Access.
type Tab struct {
	Kind, Title string
	Count       int
}

// Question is the form that asks whether a subject has a permission on a repository. If Asked is set, Explanation holds
// the answer.
type Question struct {
	Subject, Right, Repository string
	Asked                      bool
	client.Explanation
}

// Provider authenticates users that have no password in the cluster.
type Provider struct{ Name, Type, Address string }

// Access is the page about permissions. It shows the subjects of one kind, or the providers.
type Access struct {
	MayChange bool
	Question  Question
	Kind      string
	Tabs      []Tab
	Subjects  []Subject
	Next      string // address of the next page, or empty
	Providers []Provider
}

// Open is the page Access of a registry without access control. New says that it never had a user.
type Open struct{ New bool }

// SubjectPage shows one subject. With MayChange, the visitor can change the subject.
type SubjectPage struct {
	Subject
	MayChange bool
}

// Secret shows a new password or a robot's new secret. No later page can show it again.
type Secret struct {
	Name, Secret string
	Robot        bool
	Token        string // the name of a personal token
}

func (Access) page() string      { return "access" }
func (Open) page() string        { return "open" }
func (SubjectPage) page() string { return "subject" }
func (Secret) page() string      { return "secret" }

// Account is the page on which users change their password and their personal tokens. Lifetimes are the choices for a
// new token, in days. Changed says that the password was just changed.
type Account struct {
	Subject
	Lifetimes          []int
	MayChange, Changed bool
}

func (Account) page() string { return "account" }
