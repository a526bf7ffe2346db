package html

import "pier/api/client"

// Subject is anyone who can be granted permissions: a user, a robot, a group or the public.
type Subject struct {
	// Principal holds the details of a user or robot. The other subjects have only a Name, as grants spell it, and a
	// Kind, which is "group" or "public". The public subjects are "anonymous" and "authenticated". For an owner, every
	// user or robot outside their namespaces has the kind "account".
	client.Principal
	// Title is the name to display, without the "group:" prefix.
	Title string
	// Self reports whether the subject is the visitor's own account.
	Self   bool
	Grants []client.Grant

	// HasGroupGrants reports whether any of a user's groups has a grant.
	HasGroupGrants bool
	// HasTrustRules reports whether a trust rule lets CI jobs log in as the robot.
	HasTrustRules bool

	// Members lists the users in a group.
	Members []string
}

// Tab is a tab on the Access page. Count is the number of subjects or providers that it lists.
type Tab struct {
	Kind, Title string
	Count       int
}

// Question is the form on the Access page that checks whether a subject has a permission on a repository. Once the
// visitor has submitted the form, Asked is true and Explanation holds the result.
type Question struct {
	Subject, Right, Repository string
	Asked                      bool
	client.Explanation
}

// Provider describes an identity provider, which authenticates users through LDAP or OpenID Connect.
type Provider struct {
	Name, Type, Address string
	// RequireGroups lists the groups whose members may log in. If it is empty, everyone may.
	RequireGroups []string
}

// Access is the page for managing permissions. It lists the subjects of one kind, the trust rules or the providers.
type Access struct {
	MayChange bool
	Question  Question
	// Kind identifies the selected tab.
	Kind     string
	Tabs     []Tab
	Subjects []Subject
	// Next is the URL of the next page of subjects. It is empty on the last page.
	Next       string
	Providers  []Provider
	TrustRules []TrustRule
	// Rights lists the permissions that the forms offer.
	Rights []string
}

// Open is the page shown instead of the Access page while access control is off.
type Open struct {
	// New reports that the registry has never had a user.
	New bool
}

// SubjectPage is the page that shows one user, robot, group or public subject, and its grants. If MayChange is set, the
// page includes the forms to edit them.
type SubjectPage struct {
	Subject
	MayChange bool
	// MayOwnList is true if removing the account ends an in-use list, or if the lists can't be read.
	MayOwnList bool
	// Warnings lists the names in the subject's grants that match nothing.
	Warnings []client.GrantWarning
	// Rights lists the permissions that the visitor can grant to the subject.
	Rights []string
	// Repository is the initial value of the form that adds a grant.
	Repository string
	// Suspended lists the patterns of the grants that have no effect, because they exceed the limits for owners.
	Suspended []string
}

// Secret is the page that displays a new password, robot secret or personal token. The value is shown only once.
type Secret struct {
	Name, Secret string
	Robot        bool
	// Token is the token's name if the secret is a personal token.
	Token string
	// Fingerprint identifies the cluster's CA, if the new user has to trust it.
	Fingerprint string
}

func (Access) page() string      { return "access" }
func (Open) page() string        { return "open" }
func (SubjectPage) page() string { return "subject" }
func (Secret) page() string      { return "secret" }

// Account is the page on which users change their password and manage their personal tokens.
type Account struct {
	Subject
	// Lifetimes lists the lifetimes that the user can choose for a new token, in days.
	Lifetimes []int
	MayChange bool
}

func (Account) page() string { return "account" }
