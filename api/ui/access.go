package ui

import (
	"cmp"
	"crypto/rand"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/html"
	"pier/api/request"
	"pier/fsm"
)

// accessPages shows and changes users, robots, groups and their grants.
type accessPages struct{ *UI }

func (p accessPages) route() {
	p.mux.Handle("GET /-/access", p.page(needs(access.AdminUnlessOpen), p.accessPage))
	p.mux.Handle("GET /-/access/{subject}", p.page(needs(access.AdminUnlessOpen), p.subjectPage))
	p.mux.Handle("POST /-/access/user", p.form(p.addUser))
	p.mux.Handle("POST /-/access/robot", p.form(p.addRobot))
	p.mux.Handle("POST /-/access/secret", p.form(p.newSecret))
	p.mux.Handle("POST /-/access/change", submit(p.UI, client.ChangePrincipal, parseChange))
	p.mux.Handle("POST /-/access/remove", submit(p.UI, client.RemovePrincipal, parseRemoval))
	p.mux.Handle("POST /-/access/grant", submit(p.UI, client.AddGrant, parseGrant))
	p.mux.Handle("POST /-/access/revoke", submit(p.UI, client.RevokeGrant, parseGrant))
	p.mux.Handle("POST /-/access/token/revoke", submit(p.UI, client.RevokeUserToken, parseToken))
}

func parseToken(form url.Values) client.UserTokenRequest {
	return client.UserTokenRequest{User: form.Get("user"), Name: form.Get("name")}
}

func parseGrant(form url.Values) client.Grant {
	return client.Grant{Subject: form.Get("subject"), Right: form.Get("right"), Pattern: form.Get("pattern")}
}

func parseRemoval(form url.Values) client.RemovalRequest {
	return client.RemovalRequest{Name: form.Get("name"), Kind: form.Get("kind")}
}

func parseChange(form url.Values) client.PrincipalChange {
	out := client.PrincipalChange{Name: form.Get("name"), Unbind: form.Has("unbind")}
	if form.Has("ttl") {
		out.TTL = new(form.Get("ttl"))
	}
	if form.Has("groups") {
		groups := splitNames(form.Get("groups"))
		out.Groups = &groups
	}
	if form.Has("disabled") {
		disabled := form.Get("disabled") == "yes"
		out.Disabled = &disabled
	}
	return out
}

func (p accessPages) addUser(w http.ResponseWriter, r *http.Request) error {
	in := client.UserRequest{
		Name: r.PostForm.Get("name"), Provider: r.PostForm.Get("provider"), Groups: splitNames(r.PostForm.Get("groups")),
	}
	if in.Provider == "" {
		in.Password = rand.Text()
	}
	if _, err := admin.CallFromPage(p.admin, request.Of(w), r, client.AddUser, in); err != nil {
		return err
	}
	return p.showSecret(w, r, html.Secret{Name: in.Name, Secret: in.Password})
}

func (p accessPages) addRobot(w http.ResponseWriter, r *http.Request) error {
	in := client.RobotRequest{Name: r.PostForm.Get("name"), TTL: r.PostForm.Get("ttl")}
	if g := parseGrant(r.PostForm); g.Pattern != "" {
		in.Grants = []client.Grant{g}
	}
	added, err := admin.CallFromPage(p.admin, request.Of(w), r, client.AddRobot, in)
	if err != nil {
		return err
	}
	return p.showSecret(w, r, html.Secret{Name: in.Name, Secret: added.Secret, Robot: true})
}

// newSecret replaces the password of a user or the secret of a robot.
func (p accessPages) newSecret(w http.ResponseWriter, r *http.Request) error {
	out := html.Secret{Name: r.PostForm.Get("name"), Robot: r.PostForm.Get("kind") == string(auth.KindRobot)}
	if out.Robot {
		next, err := admin.CallFromPage(p.admin, request.Of(w), r, client.RotateRobot, client.RotateRequest{Name: out.Name})
		if err != nil {
			return err
		}
		out.Secret = next.Secret
	} else {
		out.Secret = rand.Text()
		change := client.PrincipalChange{Name: out.Name, Password: &out.Secret}
		if _, err := admin.CallFromPage(p.admin, request.Of(w), r, client.ChangePrincipal, change); err != nil {
			return err
		}
	}
	return p.showSecret(w, r, out)
}

// showSecret answers a form with a new secret. It doesn't redirect: no node stores the secret, so no other page could
// show it.
func (p accessPages) showSecret(w http.ResponseWriter, r *http.Request, secret html.Secret) error {
	if secret.Secret == "" {
		http.Redirect(w, r, "/-/access/"+url.PathEscape(secret.Name), http.StatusSeeOther)
		return nil
	}
	return p.write(w, r, http.StatusOK, nil, secret)
}

func (p accessPages) accessPage(r *http.Request, s *access.Session) (html.Body, error) {
	if now, err := p.access.Snapshot(); err != nil || !now.Permissions.On() {
		all, stateErr := p.state.Access()
		return html.Open{New: all.Mode == fsm.AccessNew}, cmp.Or(err, stateErr)
	}
	query := r.URL.Query()
	question, err := p.explain(r, s, html.Question{
		Subject: query.Get("who"), Right: cmp.Or(query.Get("right"), "push"), Repository: query.Get("repository"),
	})
	if err != nil {
		return nil, err
	}
	out := html.Access{MayChange: s.Stale == nil, Question: question, Kind: cmp.Or(query.Get("kind"), "user")}
	subjects, err := p.subjects(r, s)
	if err != nil {
		return nil, err
	}
	providers, err := admin.CallFromPage(p.admin, s.Request, r, client.ListProviders, client.None{})
	for _, from := range providers {
		shown := html.Provider{Name: from.Name}
		if from.LDAP != nil {
			shown.Type, shown.Address = "LDAP", strings.Join(from.LDAP.URLs, ", ")
		} else if from.OIDC != nil {
			shown.Type, shown.Address = "OpenID Connect", from.OIDC.Issuer
		}
		out.Providers = append(out.Providers, shown)
	}
	out.Tabs = []html.Tab{
		{Kind: "user", Title: "Users"}, {Kind: "robot", Title: "Robots"}, {Kind: "group", Title: "Groups"},
		{Kind: "public", Title: "Public"},
	}
	for i, tab := range out.Tabs {
		for _, subject := range subjects {
			if subject.Kind != tab.Kind {
				continue
			}
			out.Tabs[i].Count++
			if tab.Kind == out.Kind && subject.Name > query.Get("after") {
				out.Subjects = append(out.Subjects, subject)
			}
		}
	}
	out.Tabs = append(out.Tabs, html.Tab{Kind: "provider", Title: "Providers", Count: len(providers)})
	if len(out.Subjects) > PageRows {
		out.Subjects = out.Subjects[:PageRows]
		out.Next = "/-/access?" + url.Values{"kind": {out.Kind}, "after": {out.Subjects[PageRows-1].Name}}.Encode()
	}
	return out, err
}

// explain adds to q whether its subject has the right, and why. It returns q unchanged if the visitor asked nothing.
func (p accessPages) explain(r *http.Request, s *access.Session, q html.Question) (html.Question, error) {
	if q.Subject == "" || q.Repository == "" {
		return q, nil
	}
	q.Asked = true
	decision, err := admin.CallFromPage(p.admin, s.Request, r, client.ExplainAccess, client.ExplainRequest{
		Subject: q.Subject, Right: q.Right, Repository: q.Repository,
	})
	if answer := apierr.From(err); err != nil && answer.Status == http.StatusBadRequest {
		q.Reason = answer.Message // the right or the repository's name is invalid
		return q, nil
	}
	q.Explanation = decision
	return q, err
}

// subjects returns the users, robots, groups, anonymous and authenticated, sorted by name.
func (p accessPages) subjects(r *http.Request, s *access.Session) ([]html.Subject, error) {
	all, err := admin.CallFromPage(p.admin, s.Request, r, client.ListAccess, client.None{})
	if err != nil {
		return nil, err
	}
	found := map[string]*html.Subject{
		auth.Anonymous:     {Name: auth.Anonymous, Kind: "public"},
		auth.Authenticated: {Name: auth.Authenticated, Kind: "public"},
	}
	group := func(name string) *html.Subject {
		subject := auth.GroupSubject(name)
		if found[subject] == nil {
			found[subject] = &html.Subject{Name: subject, Title: name, Kind: "group"}
		}
		return found[subject]
	}
	for _, from := range all.Principals {
		subject := &html.Subject{
			Name: from.Name, Title: from.Name, Kind: from.Kind, Self: from.Name == s.Caller().Name, Provider: from.Provider,
			Disabled: from.Disabled, Expires: from.Expires, Groups: from.Groups, Secret: len(from.Secrets) > 0,
			Bound: from.Bound, State: from.State, Tokens: from.Tokens,
		}
		found[from.Name] = subject
		for _, name := range from.Groups {
			in := group(name)
			in.Members = append(in.Members, from.Name)
		}
	}
	for _, g := range all.Grants {
		if name, ok := strings.CutPrefix(g.Subject, fsm.SubjectGroup); ok {
			group(name)
		}
		if subject := found[g.Subject]; subject != nil {
			subject.Grants = append(subject.Grants, g)
		}
	}
	out := make([]html.Subject, 0, len(found))
	for _, subject := range found {
		out = append(out, *subject)
	}
	slices.SortFunc(out, func(a, b html.Subject) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

func (p accessPages) subjectPage(r *http.Request, s *access.Session) (html.Body, error) {
	all, err := p.subjects(r, s)
	if err != nil {
		return nil, err
	}
	name := r.PathValue("subject")
	i := slices.IndexFunc(all, func(subject html.Subject) bool { return subject.Name == name })
	if i >= 0 {
		return html.SubjectPage{Subject: all[i], MayChange: s.Stale == nil}, nil
	}
	title, isGroup := strings.CutPrefix(name, fsm.SubjectGroup)
	if !isGroup {
		return nil, fsm.ErrPrincipalUnknown
	}
	return html.SubjectPage{Subject: html.Subject{Name: name, Title: title, Kind: "group"}, MayChange: s.Stale == nil}, nil
}
