package ui

import (
	"cmp"
	"crypto/rand"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
)

// accessPages shows and changes users, robots, groups and their grants.
type accessPages struct{ *UI }

func (p accessPages) route() {
	p.mux.Handle("GET /-/access", p.page(needs(httpguard.ManageUnlessOpen), p.accessPage))
	p.mux.Handle("GET /-/access/{subject}", p.page(needs(httpguard.ManageUnlessOpen), p.subjectPage))
	p.mux.Handle("POST /-/access/user", p.form(p.addUser))
	p.mux.Handle("POST /-/access/robot", p.form(p.addRobot))
	p.mux.Handle("POST /-/access/secret", p.form(p.newSecret))
	p.mux.Handle("POST /-/access/change", p.UI.submit(client.ChangePrincipal, parseChange))
	p.mux.Handle("POST /-/access/remove", p.UI.submit(client.RemovePrincipal, parseRemoval))
	p.mux.Handle("POST /-/access/grant", p.form(p.addGrant))
	p.mux.Handle("POST /-/access/revoke", p.UI.submit(client.RevokeGrant, parseGrant))
	p.mux.Handle("POST /-/access/group/add", p.UI.submit(client.AddMembers, parseMembers))
	p.mux.Handle("POST /-/access/group/remove", p.UI.submit(client.RemoveMembers, parseMembers))
	p.mux.Handle("POST /-/access/token/revoke", p.UI.submit(client.RevokeUserToken, parseToken))
}

func parseToken(form url.Values) client.UserTokenRequest {
	return client.UserTokenRequest{User: form.Get("user"), Name: form.Get("name")}
}

func parseRemoval(form url.Values) client.RemovalRequest {
	return client.RemovalRequest{Name: form.Get("name"), Kind: form.Get("kind")}
}

// parseChange reads a form that edits a user or robot. Settings that the form has no field for stay unchanged.
func parseChange(form url.Values) client.PrincipalChange {
	change := client.PrincipalChange{Name: form.Get("name"), Unbind: form.Has("unbind")}
	if form.Has("ttl") {
		change.TTL = new(form.Get("ttl"))
	}
	if form.Has("groups") {
		change.Groups = new(splitNames(form.Get("groups")))
	}
	if form.Has("disabled") {
		disabled := form.Get("disabled") == "yes"
		change.Disabled = &disabled
	}
	return change
}

// addUser creates a user, with the first grant that the form names. Unless the user logs in through an identity
// provider, addUser generates and displays a password.
func (p accessPages) addUser(w http.ResponseWriter, r *http.Request) error {
	user := client.UserRequest{
		Name:     r.PostForm.Get("name"),
		Provider: r.PostForm.Get("provider"),
		Groups:   splitNames(r.PostForm.Get("groups")),
	}
	if user.Provider == "" {
		user.Password = rand.Text()
	}
	if grant := parseGrant(r.PostForm); grant.Right != "" || grant.Pattern != "" {
		user.Grant = &grant
	}

	if _, err := admin.CallFromPage(p.admin, request.Of(w), r, client.AddUser, user); err != nil {
		return err
	}
	return p.showSecret(w, r, html.Secret{Name: user.Name, Secret: user.Password})
}

// addRobot creates a robot account, with the first grant that the form names, and displays its secret.
func (p accessPages) addRobot(w http.ResponseWriter, r *http.Request) error {
	robot := client.RobotRequest{
		Name:      r.PostForm.Get("name"),
		Namespace: strings.TrimSpace(r.PostForm.Get("namespace")),
		TTL:       r.PostForm.Get("ttl"),
		NoSecret:  r.PostForm.Get("login") == "trust",
	}
	if grant := parseGrant(r.PostForm); grant.Right != "" || grant.Pattern != "" {
		robot.Grants = []client.Grant{grant}
	}

	added, err := admin.CallFromPage(p.admin, request.Of(w), r, client.AddRobot, robot)
	if err != nil {
		return err
	}
	return p.showSecret(w, r, html.Secret{Name: robot.Name, Secret: added.Secret, Robot: true})
}

// newSecret replaces a user's password or a robot's secret with a random one, and displays it.
func (p accessPages) newSecret(w http.ResponseWriter, r *http.Request) error {
	name := r.PostForm.Get("name")

	if r.PostForm.Get("kind") == string(auth.KindRobot) {
		rotated, err := admin.CallFromPage(p.admin, request.Of(w), r, client.RotateRobot, client.RotateRequest{Name: name})
		if err != nil {
			return err
		}
		return p.showSecret(w, r, html.Secret{Name: name, Secret: rotated.Secret, Robot: true})
	}

	password := rand.Text()
	change := client.PrincipalChange{Name: name, Password: &password}
	if _, err := admin.CallFromPage(p.admin, request.Of(w), r, client.ChangePrincipal, change); err != nil {
		return err
	}
	return p.showSecret(w, r, html.Secret{Name: name, Secret: password})
}

// showSecret displays a new secret directly in the response to a form. No node stores the secret, so it couldn't be
// shown after a redirect. If the account has no secret, the visitor is redirected to the account's page.
func (p accessPages) showSecret(w http.ResponseWriter, r *http.Request, secret html.Secret) error {
	if secret.Secret == "" {
		r.PostForm.Set("to", "/-/access/"+url.PathEscape(secret.Name))
		return nil
	}

	if p.presentsOwnCA(r) && !secret.Robot {
		// The secret must be shown even if the CA is unavailable.
		if ca, err := p.cfg.Certs.CA(); err == nil {
			secret.Fingerprint = ca.Fingerprint()
		}
	}
	return p.write(w, r, http.StatusOK, nil, secret)
}

// accessPage shows one tab of the Access page, or explains that access control is off.
func (p accessPages) accessPage(r *http.Request, s *httpguard.Session) (html.Body, error) {
	snapshot, err := p.access.Snapshot()
	if err != nil {
		return nil, err
	}
	if !snapshot.Permissions.On() {
		stored, err := p.catalog.Access()
		return html.Open{New: stored.Mode == fsm.AccessNew}, err
	}

	query := r.URL.Query()
	question, err := p.explain(r, s, html.Question{
		Subject:    query.Get("who"),
		Right:      cmp.Or(query.Get("right"), "push"),
		Repository: query.Get("repository"),
	})
	if err != nil {
		return nil, err
	}

	subjects, err := p.subjects(r, s)
	if err != nil {
		return nil, err
	}

	// The built-in subjects always exist, but make nothing public until they have a grant.
	subjects = slices.DeleteFunc(subjects, func(s html.Subject) bool { return s.Kind == "public" && len(s.Grants) == 0 })

	providers, err := p.providers(r, s)
	if err != nil {
		return nil, err
	}

	rules, err := p.trustRules(r, s)
	if err != nil {
		return nil, err
	}

	tabs := accessTabs(s, subjects, len(rules), len(providers))
	selected := slices.IndexFunc(tabs, func(tab html.Tab) bool { return tab.Kind == query.Get("kind") })

	page := html.Access{
		MayChange:  s.Stale == nil,
		Question:   question,
		Kind:       tabs[max(selected, 0)].Kind,
		Tabs:       tabs,
		Rights:     offeredRights(s.IsAdmin()),
		TrustRules: rules,
		Providers:  providers,
	}

	for _, subject := range subjects {
		if subject.Kind == page.Kind && subject.Name > query.Get("after") {
			page.Subjects = append(page.Subjects, subject)
		}
	}
	if len(page.Subjects) > PageRows {
		page.Subjects = page.Subjects[:PageRows]
		last := page.Subjects[PageRows-1]
		page.Next = "/-/access?" + url.Values{"kind": {page.Kind}, "after": {last.Name}}.Encode()
	}
	return page, nil
}

// accessTabs returns the tabs of the Access page, each with the number of its entries.
func accessTabs(s *httpguard.Session, subjects []html.Subject, trustRules, providers int) []html.Tab {
	counts := map[string]int{"trust": trustRules, "provider": providers}
	for _, subject := range subjects {
		counts[subject.Kind]++
	}

	tab := func(kind, title string) html.Tab { return html.Tab{Kind: kind, Title: title, Count: counts[kind]} }
	shared := []html.Tab{
		tab("robot", "Robots"), tab("group", "Groups"), tab("public", "Public"), tab("trust", "Trust rules"),
	}

	if !s.IsAdmin() {
		return slices.Insert(shared, 1, tab("account", "Other accounts"))
	}
	return slices.Concat([]html.Tab{tab("user", "Users")}, shared, []html.Tab{tab("provider", "Providers")})
}

// providers returns a row for each identity provider. Owners get no rows.
func (p accessPages) providers(r *http.Request, s *httpguard.Session) ([]html.Provider, error) {
	if !s.IsAdmin() {
		return nil, nil
	}

	providers, err := admin.CallFromPage(p.admin, s.Request, r, client.ListProviders, client.None{})
	if err != nil {
		return nil, err
	}

	var rows []html.Provider
	for _, provider := range providers {
		row := html.Provider{Name: provider.Name, RequireGroups: provider.RequireGroups}
		switch {
		case provider.LDAP != nil:
			row.Type = "LDAP"
			row.Address = strings.Join(provider.LDAP.URLs, ", ")
		case provider.OIDC != nil:
			row.Type = "OpenID Connect"
			row.Address = provider.OIDC.Issuer
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// explain checks whether a subject has a permission on a repository, and returns q with the decision and its reason
// filled in. If the visitor hasn't completed the form, q is returned unchanged.
func (p accessPages) explain(r *http.Request, s *httpguard.Session, q html.Question) (html.Question, error) {
	if q.Subject == "" || q.Repository == "" {
		return q, nil
	}
	q.Asked = true

	req := client.ExplainRequest{Subject: q.Subject, Right: q.Right, Repository: q.Repository}
	explanation, err := admin.CallFromPage(p.admin, s.Request, r, client.ExplainAccess, req)
	q.Explanation = explanation
	return q, err
}

// subjects returns all users, robots and groups, plus the built-in subjects "anonymous" and "authenticated". The result
// is sorted by name. An owner gets the robots of their namespaces, and the subjects of the grants within them.
func (p accessPages) subjects(r *http.Request, s *httpguard.Session) ([]html.Subject, error) {
	all, err := admin.CallFromPage(p.admin, s.Request, r, client.ListAccess, client.None{})
	if err != nil {
		return nil, err
	}

	byName := map[string]*html.Subject{
		auth.Anonymous:     {Name: auth.Anonymous, Kind: "public"},
		auth.Authenticated: {Name: auth.Authenticated, Kind: "public"},
	}

	// Groups have no records of their own. A group exists as soon as a user or a grant mentions it.
	ensure := func(name string) *html.Subject {
		if byName[name] == nil {
			byName[name] = new(unlistedSubject(name))
		}
		return byName[name]
	}

	for _, principal := range all.Principals {
		isSelf := principal.Name == s.Caller().Name
		byName[principal.Name] = &html.Subject{Principal: principal, Title: principal.Name, Self: isSelf}
		for _, name := range principal.Groups {
			group := ensure(auth.GroupSubject(name))
			group.Members = append(group.Members, principal.Name)
		}
	}

	for _, grant := range all.Grants {
		subject := ensure(grant.Subject)
		subject.Grants = append(subject.Grants, grant)
	}

	snapshot, err := p.access.Snapshot()
	if err != nil {
		return nil, err
	}
	for _, rule := range snapshot.Rules {
		if robot := byName[rule.Robot]; robot != nil && robot.Kind == "robot" {
			robot.HasTrustRules = true
		}
	}

	hasGrants := func(group string) bool { return len(byName[auth.GroupSubject(group)].Grants) > 0 }

	subjects := make([]html.Subject, 0, len(byName))
	for _, subject := range byName {
		subject.HasGroupGrants = slices.ContainsFunc(subject.Groups, hasGrants)
		subjects = append(subjects, *subject)
	}
	slices.SortFunc(subjects, func(a, b html.Subject) int { return cmp.Compare(a.Name, b.Name) })
	return subjects, nil
}

// unlistedSubject describes a subject of which the visitor knows only the name: a group, or an account that an owner
// doesn't manage.
func unlistedSubject(name string) html.Subject {
	if title, isGroup := strings.CutPrefix(name, fsm.SubjectGroup); isGroup {
		return html.Subject{Name: name, Title: title, Kind: "group"}
	}
	return html.Subject{Name: name, Title: name, Kind: "account"}
}

// subjectPage shows the user, robot or group that the path names.
func (p accessPages) subjectPage(r *http.Request, s *httpguard.Session) (html.Body, error) {
	subjects, err := p.subjects(r, s)
	if err != nil {
		return nil, err
	}

	// A subject without grants still has a page, where it can be given its first grant. For an owner that is true of any
	// name, so that the page doesn't reveal which accounts exist.
	name := r.PathValue("subject")
	subject := unlistedSubject(name)
	if i := slices.IndexFunc(subjects, func(listed html.Subject) bool { return listed.Name == name }); i >= 0 {
		subject = subjects[i]
	} else if subject.Kind == "account" && s.IsAdmin() {
		return nil, fsm.ErrPrincipalUnknown
	}

	snapshot, err := p.access.Snapshot()
	if err != nil {
		return nil, err
	}

	page := html.SubjectPage{
		Subject:    subject,
		MayChange:  s.Stale == nil,
		MayOwnList: subject.Kind != "account" && p.mayOwnList(name),
		Rights:     grantableRights(s, snapshot, subject),
	}

	// A repository's settings link here with its name.
	if repo, err := oci.ParseRepo(r.URL.Query().Get("pattern")); err == nil {
		page.Repository = string(repo)
	}

	for _, grant := range subject.Grants {
		if snapshot.IsSuspended(fsm.Grant{Subject: grant.Subject, Right: grant.Right, Pattern: grant.Pattern}) {
			page.Suspended = append(page.Suspended, grant.Pattern)
		}
	}

	// A failed check must not keep the visitor from revoking access.
	page.Warnings, _ = admin.CallFromPage(p.admin, s.Request, r, client.CheckGrants, client.SubjectRequest{Subject: name})
	return page, nil
}

// mayOwnList reports whether an account has an in-use list. If the lists can't be read, it assumes so instead of
// failing, because an administrator must still be able to revoke access.
func (p accessPages) mayOwnList(name string) bool {
	lists, err := p.catalog.InUseLists()
	return err != nil || slices.ContainsFunc(lists, func(list images.InUseList) bool { return list.Owner == name })
}
