package auth

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// maxScopes limits the scopes of one token. A push with many mounts needs only a few.
const maxScopes = 64

const allActions = "*"

// Scope is a part of a token request in the Docker token protocol: TYPE:NAME:ACTION,ACTION.
type Scope struct {
	Type    string   `json:"type"`
	Name    string   `json:"name"`
	Actions []string `json:"actions"`
}

// String returns the scope as the protocol writes it.
func (s Scope) String() string { return s.Type + ":" + s.Name + ":" + strings.Join(s.Actions, ",") }

// CatalogScope returns the scope for listing repositories.
func CatalogScope() Scope {
	return Scope{Type: "registry", Name: "catalog", Actions: []string{allActions}}
}

// ClusterScope returns the scope for the admin API.
func ClusterScope() Scope { return Scope{Type: "cluster", Name: "pier", Actions: []string{"admin"}} }

// AccountScope returns the scope for the calls about the user's own account.
func AccountScope() Scope { return Scope{Type: "account", Name: "self", Actions: []string{allActions}} }

// RepositoryScope returns the scope that a token needs to use a right on a repository.
func RepositoryScope(repo string, right Right) Scope {
	actions := []string{right.String()}
	if right == Push {
		actions = []string{"pull", "push"}
	}
	return Scope{Type: "repository", Name: repo, Actions: actions}
}

// ParseScopes parses scope parameters. Each may hold several scopes, separated by spaces or commas. The type ends at
// the first colon and the actions begin after the last, because a name can contain the port of a host. A scope in
// another form is left out, as a scope without rights is. The error says that there are too many.
func ParseScopes(params []string) ([]Scope, error) {
	var out []Scope
	for _, param := range params {
		if plain, err := url.QueryUnescape(param); err == nil { // some clients escape twice
			param = plain
		}
		for text := range strings.FieldsSeq(nextScope.ReplaceAllString(param, " $1")) {
			first, last := strings.IndexByte(text, ':'), strings.LastIndexByte(text, ':')
			if first <= 0 || last <= first+1 {
				continue
			}
			if len(out) == maxScopes {
				return nil, fmt.Errorf("more than %d scopes", maxScopes)
			}
			kind, _, _ := strings.Cut(text[:first], "(") // old clients add a class, as in repository(plugin)
			s := Scope{Type: kind, Name: strings.Trim(text[first+1:last], "/")}
			for a := range strings.SplitSeq(text[last+1:], ",") {
				// Unknown actions are dropped, because clients could make them long.
				if (a == allActions || slices.Contains(repositoryRights, a)) && !slices.Contains(s.Actions, a) {
					s.Actions = append(s.Actions, a)
				}
			}
			out = append(out, s)
		}
	}
	return out, nil
}

// nextScope finds a comma that begins another scope, not another action.
var nextScope = regexp.MustCompile(`,((?:repository|registry)[:(])`)

// TokenScope limits what a token allows. The limit stays even if the caller gains more rights later.
type TokenScope struct {
	Repositories map[string]Right
	Catalog      bool
	Cluster      bool // the admin API
	Account      bool
}

func (l *TokenScope) allows(want Right, repo string) bool { return l.Repositories[repo]&want == want }

// tokenScopeOf converts a token's scopes.
func tokenScopeOf(scopes []Scope) *TokenScope {
	l := &TokenScope{Repositories: make(map[string]Right, len(scopes))}
	for _, s := range scopes {
		switch {
		case s.Type == "repository":
			for _, a := range s.Actions {
				if r, err := ParseRight(a); err == nil {
					l.Repositories[s.Name] |= r
				}
			}
		case s.Type == "registry" && s.Name == "catalog":
			l.Catalog = true
		case s.Type == "cluster":
			l.Cluster = true
		case s.Type == "account":
			l.Account = true
		}
	}
	return l
}

// FilterScopes returns the part of the requested scopes that the caller has rights for. It may be empty.
func (d *Permissions) FilterScopes(c Caller, asked []Scope) []Scope {
	var out []Scope
	for _, s := range asked {
		switch {
		case len(s.Name) > maxPattern ||
			slices.ContainsFunc(out, func(o Scope) bool { return o.Type == s.Type && o.Type != "repository" }):
			// too long for a repository name, or requested twice
		case s.Type == "repository":
			if got := d.filterScope(c, s); len(got.Actions) > 0 {
				out = append(out, got)
			}
		case s.Type == "registry" && s.Name == "catalog":
			out = append(out, CatalogScope()) // the list shows only repositories that the caller may pull
		case s.Type == "cluster" && (d.HasOnCluster(c, Backup) || d.HasOnCluster(c, Monitor)):
			out = append(out, ClusterScope())
		case s.Type == "account" && c.OwnsAccount():
			out = append(out, AccountScope())
		}
	}
	return out
}

func (d *Permissions) filterScope(c Caller, s Scope) Scope {
	got := Scope{Type: s.Type, Name: s.Name}
	for i, name := range repositoryRights {
		if !slices.Contains(s.Actions, name) && !slices.Contains(s.Actions, allActions) {
			continue
		}
		if _, ok := d.Decide(c, 1<<i, s.Name); ok {
			got.Actions = append(got.Actions, name)
		}
	}
	return got
}
