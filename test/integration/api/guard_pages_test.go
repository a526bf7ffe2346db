package api

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// Each constant lists the visitors that may open a page about the repository team/app.
const (
	owningVisitors   = "root owner other-owner "
	pullingVisitors  = "root owner chief deleter puller "
	loggedInVisitors = pullingVisitors + "other-owner monitor nothing "
	allVisitors      = loggedInVisitors + "nobody "
)

// pages maps the pattern of each page and download of the web UI, as it is written in the source, to the visitors that
// may open it. Add a row whenever you add a page. TestOwnerCannotEscapeThroughForms covers the forms.
var pages = map[string]struct{ path, visitors string }{
	`"GET " + html.Assets`:             {"/-/assets/none", allVisitors},
	`"GET /-/login"`:                   {"/-/login", allVisitors},
	`"GET /-/login/provider"`:          {"/-/login/provider", allVisitors},
	`"GET " + httpguard.LoginCallback`: {}, // Only the identity provider's code decides; see guard_oidc_login_test.go.
	`"GET /-/connect/ca.pem"`:          {"/-/connect/ca.pem", allVisitors},

	`"GET /-/connect"`: {"/-/connect", allVisitors},

	`"GET /-/"`:              {"/-/none", loggedInVisitors},
	`"GET /-/find"`:          {"/-/find", loggedInVisitors},
	`"GET /-/vulnerability"`: {"/-/vulnerability", loggedInVisitors},
	`"GET /{$}"`:             {"/", loggedInVisitors},
	`"GET /-/account"`:       {"/-/account", loggedInVisitors},
	`"GET /-/security"`:      {"/-/security", loggedInVisitors},
	`"GET /-/trash"`:         {"/-/trash", loggedInVisitors},

	`"GET /{name...}"`:                {"/team/app:1", pullingVisitors},
	`"GET /-/r/{name...}"`:            {"/-/r/team/app:1", pullingVisitors},
	`"GET " + filePath + "{name...}"`: {"/-/file/team/app:1", pullingVisitors},
	`"GET /-/tags/delete"`:            {"/-/tags/delete?repository=team/app", "root owner chief deleter"},
	`"GET /-/image/delete"`:           {"/-/image/delete?repository=team/app", "root owner chief deleter"},
	`"GET /-/purge"`:                  {"/-/purge?repository=team/app", "root owner chief"},

	`"GET /-/access"`:           {"/-/access", owningVisitors},
	`"GET /-/access/{subject}"`: {"/-/access/none", owningVisitors},
	`"GET /-/activity"`:         {"/-/activity", owningVisitors},
	`"GET /-/activity.csv"`:     {"/-/activity.csv", owningVisitors},
	`"GET /-/allowlist"`:        {"/-/allowlist", owningVisitors},
	`"GET /-/limits"`:           {"/-/limits", owningVisitors},
	`"GET /-/namespaces"`:       {"/-/namespaces", owningVisitors},
	`"GET /-/policies"`:         {"/-/policies", owningVisitors},
	`"GET /-/policy"`:           {"/-/policy", owningVisitors},
	`"GET /-/signers"`:          {"/-/signers", owningVisitors},
	`"GET /-/trust"`:            {"/-/trust", owningVisitors},
	`"GET /-/webhook"`:          {"/-/webhook", owningVisitors},
	`"GET /-/webhook/edit"`:     {"/-/webhook/edit", owningVisitors},
	`"GET /-/webhooks"`:         {"/-/webhooks", owningVisitors},

	`"GET /-/cluster"`:       {"/-/cluster", "root monitor"},
	`"GET /-/in-use"`:        {"/-/in-use", "root"},
	`"GET /-/inventory"`:     {"/-/inventory", "root"},
	`"GET /-/upstream"`:      {"/-/upstream", "root"},
	`"GET /-/upstream/edit"`: {"/-/upstream/edit", "root"},
	`"GET /-/upstreams"`:     {"/-/upstreams", "root"},
}

// servedPages returns the first argument of each call of Handle or HandleFunc in package ui, except for the forms. An
// http.ServeMux can't list its patterns.
func servedPages(t *testing.T) (patterns []string) {
	files, err := filepath.Glob("../../../api/ui/*.go")
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}

		for node := range ast.Preorder(file) {
			call, ok := node.(*ast.CallExpr)
			if !ok || len(call.Args) != 2 {
				continue
			}

			function, pattern := types.ExprString(call.Fun), types.ExprString(call.Args[0])
			isRoute := strings.Contains(function, "mux.Handle")
			if isRoute && !strings.HasPrefix(pattern, `"POST /-/`) {
				patterns = append(patterns, pattern)
			}
		}
	}
	return patterns
}

// everyVisitor returns the Cookie header of each kind of visitor.
func everyVisitor(f *apitest.Fixture) map[string]string {
	cookies := map[string]string{"nobody": "Cookie: "}

	f.User("root")
	for name, grants := range map[string][]string{
		"owner": {"owner:team/**"}, "other-owner": {"owner:other/**"}, "chief": {"admin:team/**"},
		"deleter": {"pull:team/**", "delete:team/**"}, "puller": {"pull:team/**"}, "monitor": {"monitor:**"}, "nothing": nil,
	} {
		f.User(name, grants...)
	}

	for name := range strings.FieldsSeq(loggedInVisitors) {
		form := url.Values{"name": {name}, "password": {name + "'s-password"}}
		got := f.Do("POST", "/-/login", form.Encode(), "Content-Type: application/x-www-form-urlencoded")
		if len(got.Cookies()) == 0 {
			f.Fatalf("the login of %s = %d %s, want a cookie", name, got.StatusCode, got.Content)
		}
		cookies[name] = "Cookie: " + got.Cookies()[0].Name + "=" + got.Cookies()[0].Value
	}
	return cookies
}

// Every kind of visitor opens every page, and must be refused unless the pages table allows it.
func TestEveryPageAdmitsOnlyItsListedVisitors(t *testing.T) {
	served := servedPages(t)
	for pattern := range pages {
		if !slices.Contains(served, pattern) {
			t.Errorf("%s has a row in the pages table, but the web UI doesn't serve it", pattern)
		}
	}

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.Client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
		visitors := everyVisitor(f)

		for _, pattern := range served {
			page, ok := pages[pattern]
			if !ok {
				t.Errorf("the web UI serves %s, but the pages table has no row for it; add one", pattern)
			}
			if page.path == "" {
				continue
			}

			for visitor, cookie := range visitors {
				got := f.Do("GET", page.path, nil, cookie)
				isRefused := got.StatusCode == 401 || got.StatusCode == 403
				if got.StatusCode >= 500 || isRefused == slices.Contains(strings.Fields(page.visitors), visitor) {
					t.Errorf("GET %s as %s = %d, want no server error, and access only for: %s",
						page.path, visitor, got.StatusCode, page.visitors)
				}
			}
		}
	})
}
