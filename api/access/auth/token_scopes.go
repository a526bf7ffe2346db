package auth

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// maxScopes is the maximum number of scopes in one token. Even a push that mounts many blobs needs only a few.
const maxScopes = 64

const allActions = "*"

// Scope names a resource and the actions that a token may perform on it, as defined by Docker's token protocol.
type Scope struct {
	Type    string   `json:"type"`
	Name    string   `json:"name"`
	Actions []string `json:"actions"`
}

// String formats the scope as TYPE:NAME:ACTIONS, for example "repository:team/app:pull,push".
func (s Scope) String() string {
	return s.Type + ":" + s.Name + ":" + strings.Join(s.Actions, ",")
}

// CatalogScope returns the scope that a token needs to list repositories.
func CatalogScope() Scope {
	return Scope{Type: "registry", Name: "catalog", Actions: []string{allActions}}
}

// ClusterScope returns the scope that a token needs for the cluster-wide calls of the admin API.
func ClusterScope() Scope {
	return Scope{Type: "cluster", Name: "pier", Actions: []string{"admin"}}
}

// AccountScope returns the scope that a token needs to manage the user's own password and personal tokens.
func AccountScope() Scope {
	return Scope{Type: "account", Name: "self", Actions: []string{allActions}}
}

// RepositoryScope returns the scope that a token needs to exercise a permission on a repository.
func RepositoryScope(repo string, right Right) Scope {
	actions := []string{right.String()}
	if right == Push {
		actions = []string{"pull", "push"}
	}

	return Scope{Type: "repository", Name: repo, Actions: actions}
}

// ParseScopes parses the scope parameters of a token request. Each parameter may hold several scopes, separated by
// spaces or commas. Malformed scopes are skipped, just like scopes for which the caller lacks permission. ParseScopes
// returns an error only if there are more than 64 scopes.
func ParseScopes(params []string) ([]Scope, error) {
	var scopes []Scope
	for _, param := range params {
		// Some clients URL-encode the parameter twice.
		if unescaped, err := url.QueryUnescape(param); err == nil {
			param = unescaped
		}

		spaceSeparated := nextScope.ReplaceAllString(param, " $1")
		for text := range strings.FieldsSeq(spaceSeparated) {
			scope, ok := parseScope(text)
			if !ok {
				continue
			}

			if len(scopes) == maxScopes {
				return nil, fmt.Errorf("the token request has more than %d scopes", maxScopes)
			}
			scopes = append(scopes, scope)
		}
	}

	return scopes, nil
}

// parseScope parses TYPE:NAME:ACTIONS. It splits at the first and last colons, because NAME may contain a host:port.
func parseScope(text string) (Scope, bool) {
	resourceType, rest, _ := strings.Cut(text, ":")
	name, actions, isComplete := strings.CutLast(rest, ":")
	if !isComplete || resourceType == "" || name == "" {
		return Scope{}, false
	}

	// Old clients append a resource class to the type, as in "repository(plugin)".
	resourceType, _, _ = strings.Cut(resourceType, "(")
	scope := Scope{Type: resourceType, Name: strings.Trim(name, "/")}

	// Drop unknown and repeated actions, so that a client can't make the list arbitrarily long.
	for action := range strings.SplitSeq(actions, ",") {
		known := action == allActions || slices.Contains(repositoryRights, action)
		if known && !slices.Contains(scope.Actions, action) {
			scope.Actions = append(scope.Actions, action)
		}
	}

	return scope, true
}

// nextScope matches a comma that separates two scopes, as opposed to two actions within a scope.
var nextScope = regexp.MustCompile(`,((?:repository|registry)[:(])`)

// TokenScope holds the scopes of an access token, which limit what the token can be used for. The scopes don't grow if
// the caller is granted more permissions later.
type TokenScope struct {
	// Repositories maps each repository name to a bit set of permissions.
	Repositories map[string]Right

	// These fields are true if the token has the CatalogScope, ClusterScope or AccountScope, respectively.
	Catalog bool
	Cluster bool
	Account bool
}

func (s *TokenScope) allows(want Right, repo string) bool {
	if want == Scan {
		return s.Repositories[repo]&(Scan|Push) != 0
	}
	return s.Repositories[repo]&want == want
}

// tokenScopeOf indexes the scopes that a token lists, for quick lookups.
func tokenScopeOf(scopes []Scope) *TokenScope {
	result := &TokenScope{Repositories: make(map[string]Right, len(scopes))}

	for _, scope := range scopes {
		switch {
		case scope.Type == "repository":
			for _, action := range scope.Actions {
				if right, err := ParseRight(action); err == nil {
					result.Repositories[scope.Name] |= right
				}
			}
		case scope.Type == "registry" && scope.Name == "catalog":
			result.Catalog = true
		case scope.Type == "cluster":
			result.Cluster = true
		case scope.Type == "account":
			result.Account = true
		}
	}

	return result
}

// FilterScopes narrows the requested scopes to those that the caller has permissions for. The result may be empty.
func (p *Permissions) FilterScopes(caller Caller, requested []Scope) []Scope {
	var allowed []Scope
	for _, scope := range requested {
		sameType := func(other Scope) bool { return other.Type == scope.Type }
		isDuplicate := scope.Type != "repository" && slices.ContainsFunc(allowed, sameType)
		if isDuplicate || len(scope.Name) > maxPattern {
			continue
		}

		switch {
		case scope.Type == "repository":
			if narrowed := p.filterScope(caller, scope); len(narrowed.Actions) > 0 {
				allowed = append(allowed, narrowed)
			}
		case scope.Type == "registry" && scope.Name == "catalog":
			// Anyone may read the catalog, because it lists only repositories that the caller may pull.
			allowed = append(allowed, CatalogScope())
		case scope.Type == "cluster" && p.needsClusterScope(caller):
			allowed = append(allowed, ClusterScope())
		case scope.Type == "account" && caller.OwnsAccount():
			allowed = append(allowed, AccountScope())
		}
	}

	return allowed
}

// needsClusterScope reports whether the caller may make any call that requires the ClusterScope. The scope itself
// confers no permission.
func (p *Permissions) needsClusterScope(caller Caller) bool {
	return p.HasOnCluster(caller, Backup) || p.HasOnCluster(caller, Monitor) || p.OwnsAny(caller)
}

// filterScope narrows a repository scope to the actions that the caller may perform.
func (p *Permissions) filterScope(caller Caller, scope Scope) Scope {
	narrowed := Scope{Type: scope.Type, Name: scope.Name}

	for i, action := range repositoryRights {
		requested := slices.Contains(scope.Actions, action) || slices.Contains(scope.Actions, allActions)
		if !requested {
			continue
		}

		right := Right(1 << i)
		_, ok := p.Decide(caller, right, scope.Name)
		if !ok && right == Push {
			// Clients ask for the push action before any upload. A scanner gets the part of it that it may use.
			right = Scan
			_, ok = p.Decide(caller, right, scope.Name)
		}

		if ok {
			narrowed.Actions = append(narrowed.Actions, right.String())
		}
	}

	return narrowed
}
