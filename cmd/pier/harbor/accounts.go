package harbor

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/internal/pattern"
)

type user struct {
	Username string
	IsAdmin  bool `json:"sysadmin_flag"`
}

type group struct {
	ID int
	DN string `json:"ldap_group_dn"`
}

type member struct {
	ID   int    `json:"entity_id"`
	Name string `json:"entity_name"`
	Type string `json:"entity_type"` // u for a user, or g for a group
	Role string `json:"role_name"`
}

type robot struct {
	ID          int
	Name        string
	Disable     bool
	Editable    bool  // false for the robots of Harbor 2.1 and earlier, whose secret is a signed token
	ExpiresAt   int64 `json:"expires_at"` // in Unix seconds, or -1 for never
	Permissions []permission
}

type permission struct {
	Kind      string
	Namespace string // a project, or * for all
	Access    []access
}

type access struct{ Resource, Action, Effect string }

var rolePermissions = map[string][]string{
	"projectAdmin": {"owner"},
	"maintainer":   {"push", "delete"},
	"developer":    {"push"},
	"guest":        {"pull"},
	"limitedGuest": {"pull"},
}

// grant adds permissions on a project to a file. In a proxy cache, nobody gets one that includes pushing.
func grant(file *apply.File, subject string, p project, permissions ...string) {
	for _, permission := range permissions {
		if p.RegistryID != 0 && permission != "delete" {
			permission = "pull"
		}

		entry := client.Grant{Subject: subject, Right: permission, Pattern: p.pattern()}
		if !slices.Contains(file.Grants, entry) {
			file.Grants = append(file.Grants, entry)
		}
	}
}

// userName returns a user's name in Pier, where the names from a provider are in lower case.
func (t *translation) userName(name string) string {
	if t.UsersAreLocal {
		return name
	}
	return strings.ToLower(name)
}

// addUsers invents no names, because another name could belong to somebody else at the identity provider.
func (t *translation) addUsers(users []user) {
	bearers := map[string]int{}
	for _, u := range users {
		bearers[strings.ToLower(u.Username)]++
	}

	var names []byte
	for _, u := range users {
		name := t.userName(u.Username)
		t.taken[strings.ToLower(name)] = true

		switch err := auth.CheckName(name); {
		case err != nil:
			omit(&t.global, "a user with all memberships, because of the %v", err)
		case !t.settings.hasReliableNames() || bearers[strings.ToLower(name)] > 1:
			omit(&t.global, "the user %q with all memberships, because the name may be somebody else's in Pier", u.Username)
		default:
			t.Users = append(t.Users, name)
			names = fmt.Appendln(names, name)
		}

		if u.IsAdmin {
			t.grantToUser(&t.global, client.Grant{Subject: u.Username, Right: "admin", Pattern: pattern.All})
		}
	}
	t.files["users.txt"] = names
}

// grantToUser adds a grant for one of Harbor's users to a file, or only lists it if that user is left out.
func (t *translation) grantToUser(file *apply.File, g client.Grant) {
	name := t.userName(g.Subject)
	if !slices.Contains(t.Users, name) {
		t.ManualGrants = append(t.ManualGrants, g)
		return
	}

	g.Subject = name
	file.Grants = append(file.Grants, g)
}

// addMembers grants the members of a project what their roles allow.
func (t *translation) addMembers(file *apply.File, p project, members []member) {
	const builtInAdministrator = 1

	for _, m := range members {
		switch permissions := rolePermissions[m.Role]; {
		case permissions == nil:
			omit(file, "the member %q, because the role %q is unknown", m.Name, m.Role)
		case m.Type == "g" && t.settings.ignoresGroup(m.Name):
			omit(file, "the group %q, because Harbor's oidc_group_filter ignores it", m.Name)
		case m.Type == "g":
			grant(file, auth.GroupSubject(t.groupName(m)), p, permissions...)
		case m.ID != builtInAdministrator:
			var personal apply.File
			grant(&personal, m.Name, p, permissions...)
			for _, g := range personal.Grants {
				t.grantToUser(file, g)
			}
		}
	}
}

// groupName returns a group's name in Pier. A group that can't keep its name gets one that no other group has. That
// includes LDAP groups, whose names in Harbor are only labels.
func (t *translation) groupName(m member) string {
	external := m.Name
	for _, g := range t.groups {
		if g.ID == m.ID {
			external = cmp.Or(g.DN, external)
		}
	}

	name := external
	if auth.CheckName(name) != nil || strings.HasPrefix(name, "harbor-") {
		name = fmt.Sprintf("harbor-%d-%s", m.ID, slug(m.Name))
	}

	t.Groups[external] = name
	return name
}

var separators = regexp.MustCompile(`[^a-z0-9]+`)

// slug reduces a text to a short name of lower-case letters, digits and hyphens.
func slug(text string) string {
	return strings.Trim(fmt.Sprintf("%.40s", separators.ReplaceAllString(strings.ToLower(text), "-")), "-")
}

// claim reserves a name. If it is taken, the result ends with the ID that the object has in Harbor.
func (t *translation) claim(name string, id int) string {
	for t.taken[name] {
		name = fmt.Sprint(name, "-", id)
	}

	t.taken[name] = true
	return name
}

// needSecret returns the path of a file into which the user has to put the secret of a login.
func (t *translation) needSecret(name, login string) apply.SecretFile {
	path := "secrets/" + name
	t.Secrets[path] = login
	return apply.SecretFile(path)
}

// addRobots adds a project's robots to its file, or the system's robots to the administrators' file.
func (t *translation) addRobots(file *apply.File, robots []robot) {
	denies := func(p permission) bool {
		return slices.ContainsFunc(p.Access, func(a access) bool { return cmp.Or(a.Effect, "allow") != "allow" })
	}

	// A system robot gets a prefix too, so that it doesn't take over a robot of Pier with a common name such as backup.
	prefix := cmp.Or(file.Namespace, "harbor") + "-"
	robotPrefix := t.settings.text("robot_name_prefix")

	for _, r := range robots {
		t.taken[r.Name] = true // A login must differ from all names.
		shortName := strings.TrimPrefix(strings.TrimPrefix(r.Name, robotPrefix), file.Namespace+"+")
		name := t.claim(prefix+slug(shortName), r.ID)

		entry := apply.Robot{Name: name, Login: r.Name, Expires: "never"}
		if r.ExpiresAt != -1 {
			entry.Expires = formatTime(r.ExpiresAt)
		}

		switch err := auth.CheckName(name); {
		case err != nil:
			omit(file, "the robot %q, because of the %v", r.Name, err)
		case r.Disable || (r.ExpiresAt != -1 && r.ExpiresAt <= time.Now().Unix()):
			omit(file, "the robot %q, because it is disabled or has expired", r.Name)
		case !r.Editable:
			omit(file, "the legacy robot %q, because its permissions are in its token", r.Name)
		case slices.ContainsFunc(r.Permissions, denies):
			omit(file, "the robot %q, because a grant can't deny anything", r.Name)
		default:
			entry.SecretFile = t.needSecret(url.PathEscape(r.Name), r.Name)
			file.Robots = append(file.Robots, entry)
			for _, p := range r.Permissions {
				t.addPermission(file, entry, p)
			}
		}
	}
}

// addPermission grants a robot what it may do with the repositories of one project, or of all.
func (t *translation) addPermission(file *apply.File, r apply.Robot, granted permission) {
	isPull := func(a access) bool { return a.Resource == "repository" && a.Action == "pull" }
	// Pushing always includes pulling in Pier, but in Harbor only for a project's robots.
	mayPull := file.Namespace != "" || slices.ContainsFunc(granted.Access, isPull)

	var permissions, lost []string
	for _, a := range granted.Access {
		switch {
		case a.Resource == "repository" && mayPull && slices.Contains([]string{"pull", "push", "delete"}, a.Action):
			permissions = append(permissions, a.Action)
		case a.Action != "list" && a.Action != "read":
			lost = append(lost, a.Action+" "+a.Resource)
		}
	}

	if slices.Contains(permissions, "delete") {
		lost = slices.DeleteFunc(lost, func(text string) bool { return text == "delete artifact" || text == "delete tag" })
	}
	if len(lost) > 0 {
		omit(file, "the permissions %q of %q, because Pier has none that allow only that", lost, r.Login)
	}
	if granted.Namespace == "*" {
		omit(file, "the access of %q to future projects, because ** would also cover Pier's other repositories", r.Login)
	}

	for _, p := range t.projects {
		isNamed := granted.Kind == "project" && (granted.Namespace == p.Name || granted.Namespace == "*")
		if isNamed && pattern.Namespace(file.Namespace).Contains(p.pattern()) {
			grant(file, r.Name, p, permissions...)
		}
	}
}
