package api

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/opencontainers/go-digest"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// endpoint is a request to an endpoint of the registry, and the permission that it needs.
type endpoint struct {
	name, method, path string
	needs              httpguard.Need
}

// endpoints returns one request about repo for each endpoint of the registry.
func endpoints(repo string) []endpoint {
	d := "sha256:" + strings.Repeat("0", 64)
	upload := "/v2/" + repo + "/blobs/uploads/node-1.none"

	return []endpoint{
		{"root", "GET", "/v2/", httpguard.Login}, {"root", "HEAD", "/v2/", httpguard.Login},
		{"catalog", "GET", "/v2/_catalog", httpguard.Catalog}, {"catalog", "HEAD", "/v2/_catalog", httpguard.Catalog},
		{"tags", "GET", "/v2/" + repo + "/tags/list", httpguard.Pull},
		{"tags", "HEAD", "/v2/" + repo + "/tags/list", httpguard.Pull},
		{"referrers", "GET", "/v2/" + repo + "/referrers/" + d, httpguard.Pull},
		{"referrers", "HEAD", "/v2/" + repo + "/referrers/" + d, httpguard.Pull},
		{"manifest", "GET", "/v2/" + repo + "/manifests/1", httpguard.Pull},
		{"manifest", "HEAD", "/v2/" + repo + "/manifests/1", httpguard.Pull},
		{"manifest", "PUT", "/v2/" + repo + "/manifests/2", httpguard.Push},
		{"manifest", "DELETE", "/v2/" + repo + "/manifests/none", httpguard.Delete},
		{"blob", "GET", "/v2/" + repo + "/blobs/" + d, httpguard.Pull},
		{"blob", "HEAD", "/v2/" + repo + "/blobs/" + d, httpguard.Pull},
		{"blob", "DELETE", "/v2/" + repo + "/blobs/" + d, httpguard.Delete},
		{"uploads", "POST", "/v2/" + repo + "/blobs/uploads/?digest=wrong", httpguard.Push},
		{"upload", "GET", upload, httpguard.Push}, {"upload", "PATCH", upload, httpguard.Push},
		{"upload", "PUT", upload + "?digest=" + d, httpguard.Push}, {"upload", "DELETE", upload, httpguard.Push},
		{"tags by time", "GET", "/api/v1/tags?repository=" + repo, httpguard.Pull},
		{"tag history", "GET", "/api/v1/tag/history?tag=1&repository=" + repo, httpguard.Push},
		{"set tags", "POST", "/api/v1/tag/set?repository=" + repo, httpguard.Push},
		{"delete images", "POST", "/api/v1/images/delete?repository=" + repo, httpguard.Delete},
	}
}

// actor is a caller with credentials.
type actor struct {
	name string
	// header returns the Authorization header for a request about a repository. If it is empty, none is sent.
	header func(repo string) string
	// rights maps each repository to the caller's permissions on it: r for read, w for write and d for delete.
	rights map[string]string
	// refused is the expected status without the permission. Zero accepts any refusal, for rate-limited callers.
	refused int
	// out reports that the credentials are invalid, so that every request is refused.
	out bool
}

// accessMatrix is a cluster of three nodes with a caller of each kind. Its repositories are private, public, missing,
// and named like routes.
type accessMatrix struct {
	*apitest.Fixture
	repos []string
}

const (
	oddRepo  = "token/blobs"
	oddRepo2 = "v2/manifests"
)

// newAccessMatrix starts the cluster, and creates its repositories, users and grants.
func newAccessMatrix(t *testing.T) *accessMatrix {
	s := &accessMatrix{
		repos: []string{"team/app", "team/none", "public/x", "other", "none", oddRepo, oddRepo2},
	}
	s.Fixture = apitest.WithAccess(t, 3, nil)
	for _, repo := range s.repos {
		if strings.Contains(repo, "none") {
			continue
		}
		s.Propose(fsm.PutManifest{Repo: oci.Repo(repo), Digest: digest.FromBytes(
			apitest.EmptyIndex()), MediaType: oci.TypeOCIIndex, Body: apitest.EmptyIndex(), Tags: []oci.Tag{"1"}})
	}

	s.User("root")
	for name, grants := range map[string][]string{
		"puller": {"pull:team/**"}, "pusher": {"push:team/**"}, "deleter": {"pull:team/**", "delete:team/**"},
		"broom": {"delete:team/**"},
		"chief": {"admin:team/**"}, "member": nil, "nothing": nil, "off": {"admin:**"},
		"odd": {"push:" + oddRepo, "pull:" + oddRepo2}, "wrong": {"admin:**"},
	} {
		s.User(name, grants...)
	}

	s.Grant("anonymous", "pull:public/**")
	s.Grant("group:dev", "push:team/*")
	editAccount(s.Fixture, "member", func(p *fsm.Principal) { p.Groups = []string{"dev"} })
	return s
}

// editAccount edits a stored user or robot.
func editAccount(f *apitest.Fixture, name string, edit func(p *fsm.Principal)) {
	f.Helper()
	a, err := f.Nodes[0].State.Access()
	f.Must(a, err)
	i := slices.IndexFunc(a.Principals, func(p fsm.Principal) bool { return p.Name == name })
	p := a.Principals[i]
	edit(&p)
	f.Propose(fsm.PutPrincipal{Principal: p, Expected: p.Generation})
}

// robot creates a robot account with the given grants, and returns its secret, which expires after life.
func (s *accessMatrix) robot(name string, life time.Duration, grants ...string) string {
	s.Helper()
	text, kept := auth.NewSecret()
	s.Propose(fsm.PutPrincipal{Principal: fsm.Principal{
		Name: name, Robot: true, Expires: time.Now().Add(life).UnixMilli(),
		Secrets: []fsm.RobotSecret{{ID: kept.ID, Hash: kept.Hash}},
	}})
	s.Grant(name, grants...)
	return text
}

// fixedHeader returns an actor's header function that uses the same header for every repository.
func fixedHeader(header string) func(string) string { return func(string) string { return header } }

// login returns the value of an Authorization header for Basic authentication.
func login(name, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

// actors returns each caller twice, with a password and with a token from another node. Callers without access come
// last, because their failed logins slow down the others.
func (s *accessMatrix) actors() []actor {
	on := func(repos ...string) map[string]string {
		out := map[string]string{}
		for i := 0; i < len(repos); i += 2 {
			out[repos[i]] = repos[i+1]
		}
		return out
	}
	team := func(letters string) map[string]string {
		return on("team/app", letters, "team/none", letters, "public/x", "r")
	}

	all := map[string]string{}
	for _, repo := range s.repos {
		all[repo] = "rwd"
	}

	out := []actor{{"nobody", fixedHeader(""), on("public/x", "r"), 401, false}}
	for name, rights := range map[string]map[string]string{
		"root": all, "puller": team("r"), "pusher": team("rw"), "deleter": team("rd"), "broom": on("public/x", "r"),
		"chief":  team("rwd"),
		"member": team("rw"), "nothing": on("public/x", "r"), "odd": on(oddRepo, "rw", oddRepo2, "r", "public/x", "r"),
		"": on("public/x", "r"),
	} {
		refused := 403
		if name == "" {
			refused = 401
		} else {
			out = append(out, actor{name + " with a password", fixedHeader(s.Basic(name)), rights, refused, false})
		}

		tokens := map[string]string{}
		for _, repo := range s.repos {
			tokens[repo] = "Bearer " + s.Token(s.Nodes[0], name, "repository:"+repo+":*", "registry:catalog:*")
		}
		out = append(out, actor{cmp.Or(name, "anonymous") + " with a token", func(repo string) string {
			return tokens[repo]
		}, rights, refused, false})
	}

	secret := s.robot("ci", time.Hour, "push:team/app")
	out = append(out, actor{"a robot", fixedHeader(login("ci", secret)),
		on("team/app", "rw", "public/x", "r"), 403, false})

	pull := "Bearer " + s.Token(s.Nodes[1], "root", "repository:team/app:pull", "registry:catalog:*")
	out = append(out,
		actor{"root with a token to pull one", fixedHeader(pull), on("team/app", "r"), 401, false},
		actor{"root with a token for nothing", fixedHeader("Bearer " + s.Token(s.Nodes[2], "root")), on(), 401, false})

	old := s.robot("old", time.Minute, "admin:**")
	oldToken := "Bearer " + s.robotToken("old", old)
	offToken := "Bearer " + s.Token(s.Nodes[0], "off", "repository:team/app:*")
	editAccount(s.Fixture, "off", func(p *fsm.Principal) { p.Disabled = true })
	time.Sleep(2 * time.Minute)

	return append(out,
		actor{"a disabled user's token", fixedHeader(offToken), on(), 401, true},
		actor{"an expired robot's token", fixedHeader(oldToken), on(), 401, true},
		actor{"a wrong password", fixedHeader(login("wrong", "guess")), on(), 0, true},
		actor{"a disabled user", fixedHeader(s.Basic("off")), on(), 0, true},
		actor{"an expired robot", fixedHeader(login("old", old)), on(), 0, true},
		actor{"an unknown name", fixedHeader(login("who", "guess")), on(), 0, true})
}

func (s *accessMatrix) robotToken(name, secret string) string {
	s.Helper()
	now, err := s.Nodes[0].Access.Snapshot()
	s.Must(now, err)
	c, _ := now.Permissions.Active(name, time.Now())
	token, err := s.Nodes[0].Access.Keys().Issue(auth.UseAccess, c,
		[]auth.Scope{{Type: "repository", Name: "team/app", Actions: []string{"pull"}}}, time.Now(), time.Hour)
	s.Must(secret, err)
	return token.Text
}

// Every caller tries every endpoint on every repository, spread over three nodes. A refusal must not show whether the
// repository exists.
func TestEveryEndpointEnforcesRepositoryPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newAccessMatrix(t)
		letters := map[httpguard.Need]string{httpguard.Pull: "r", httpguard.Push: "w", httpguard.Delete: "d"}
		tried := 0

		// The quick tier tries only some of the endpoints, and different ones for each caller.
		stride := tier.Pick(7, 1)

		for offset, a := range s.actors() {
			said := map[string]string{} // refusals by endpoint and method
			for r, repo := range s.repos {
				for i, e := range endpoints(repo) {
					if (i+offset)%stride != 0 {
						continue
					}

					n := s.Nodes[(i+r)%len(s.Nodes)]
					needs := e.needs
					var headers []string
					if h := a.header(repo); h != "" {
						headers = []string{"Authorization: " + h}
					}

					may := !a.out && (letters[needs] == "" && len(headers) > 0 ||
						letters[needs] != "" && strings.Contains(a.rights[repo], letters[needs]))
					if needs == httpguard.Catalog && a.name == "root with a token for nothing" {
						may = false
					}

					got := s.DoOn(n, e.method, e.path, nil, headers...)
					tried++
					if refused := got.StatusCode == 401 || got.StatusCode == 403 || got.StatusCode == 429; refused == may ||
						refused && a.refused != 0 && letters[needs] != "" && got.StatusCode != a.refused {
						t.Errorf("%s: %s %s = %d %s, want allowed = %v (status of a refusal: %d)",
							a.name, e.method, e.path, got.StatusCode, got.Content, may, a.refused)
					}
					if got.StatusCode >= 500 {
						t.Errorf("%s: %s %s = %d %s, want no server error", a.name, e.method, e.path, got.StatusCode, got.Content)
					}

					if got.StatusCode != 401 && got.StatusCode != 403 || repo != "other" && repo != "none" {
						continue
					}

					key := e.name + " " + e.method
					words := strings.ReplaceAll(fmt.Sprint(got.StatusCode, got.Header.Get("WWW-Authenticate"), string(got.Content)),
						n.URL, "")
					words = strings.ReplaceAll(words, repo, "REPO")
					if other, ok := said[key]; ok && other != words {
						t.Errorf("%s: refusals of %s for an existing and a missing repository = %s and %s, want them equal",
							a.name, key, other, words)
					}
					said[key] = words
				}
			}
		}

		t.Logf("%d requests", tried)
	})
}

// The operator on the control socket may do everything, even with an invalid Authorization header.
func TestOperatorMayDoAll(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := newAccessMatrix(t)

		for _, header := range []string{"", login("wrong", "guess"), "Bearer x"} {
			for _, repo := range s.repos {
				for i, e := range endpoints(repo) {
					r := httptest.NewRequest(e.method, "http://pier"+e.path, nil)
					if header != "" {
						r.Header.Set("Authorization", header)
					}

					w := &deadlineRecorder{httptest.NewRecorder()}
					s.Nodes[i%3].API.Control().ServeHTTP(w, r)
					if w.Code == 401 || w.Code == 403 || w.Code >= 500 {
						t.Errorf("the operator's %s %s with %.20q = %d %s, want neither a refusal nor a server error",
							e.method, e.path, header, w.Code, w.Body)
					}
				}
			}
		}
	})
}

// Every route outside /v2 refuses callers without permission. The routes are taken from the router itself.
func TestAdminAPIRefusesCallersWithoutPermission(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newAccessMatrix(t)
		open := []string{
			"/healthz", "/readyz", "/token", "/api/v1/ca", "/api/v1/login", "/api/v1/logout", "/v2", "/v2/*",
		}

		routes := map[string][]string{}
		err := chi.Walk(s.Nodes[0].API.Handler().(chi.Routes),
			func(method, path string, _ http.Handler, _ ...func(http.Handler) http.Handler) error {
				routes[path] = append(routes[path], method)
				return nil
			})
		s.Must(routes, err)
		if len(routes) < 20 {
			t.Fatalf("the router's routes = %v, want at least 20", routes)
		}

		before := s.Nodes[0].State.AccessVersion()
		admin := s.Token(s.Nodes[0], "root", "cluster:pier:admin")
		for path, methods := range routes {
			if name := strings.Trim(path, "/*"); !html.IsTaken(name) {
				t.Errorf("html.IsTaken(%q) = false, want true, because a route hides the page of a repository with that name", name)
			}

			if slices.Contains(open, path) {
				continue
			}

			for _, method := range methods {
				for who, header := range map[string]string{
					"nobody": "", "alice": s.Basic("chief"),
					"everywhere but here": "Bearer " + s.Token(s.Nodes[0], "root", "repository:**:*", "registry:catalog:*"),
					"half an admin":       "Bearer " + s.Token(s.Nodes[1], "chief", "cluster:pier:admin", "registry:catalog:*"),
					"a guess":             "Bearer " + admin[:len(admin)-2] + "xx",
				} {
					headers := []string{"X-Forwarded-For: 192.0.2.1"}
					if header != "" {
						headers = append(headers, "Authorization: "+header)
					}
					if path == client.Prefix+client.PathEventStream {
						// An invalid event ID ends the event stream, which would otherwise run until the tokens expire.
						headers = append(headers, "Last-Event-ID: invalid")
					}

					got := s.DoOn(s.Nodes[len(who)%3], method, path,
						[]byte(`{"name":"eve","subject":"eve","right":"admin","pattern":"**","password":"long enough"}`), headers...)

					row := calls[method+" "+strings.TrimPrefix(path, "/api/v1")]
					// These callers all administer some repository, which includes the report permission.
					isReport := path == client.Prefix+client.SetInUse.Path || path == client.Prefix+client.TestInUse.Path
					isOpenToThem := row == anyToken || row == accounts || isReport
					may := isOpenToThem && header != "" && who != "a guess" || row == users && who == "alice"
					if refused := got.StatusCode == 401 || got.StatusCode == 403; refused == may {
						t.Errorf("caller %q: %s %s = %d %s, want allowed = %v", who, method, path, got.StatusCode, got.Content, may)
					}
				}
			}
		}

		if after := s.Nodes[0].State.AccessVersion(); after != before {
			t.Errorf("a caller without permission changed the state from version %d to %d", before, after)
		}

		// If an administrator's token has the wrong scope, the challenge in the response names the required scope.
		got := s.Want(s.Do("GET", "/api/v1/access", nil,
			"Authorization: Bearer "+s.Token(s.Nodes[0], "root", "repository:a:pull")), 401, apierr.Unauthorized)
		if said := got.Header.Get("WWW-Authenticate"); !strings.HasSuffix(said,
			`,scope="cluster:pier:admin"`+insufficientScope) {
			t.Errorf("the challenge for a token with another scope is %q, want insufficient_scope with the admin scope", said)
		}

		s.Want(s.Do("GET", "/api/v1/access", nil, "Authorization: Bearer "+s.Token(s.Nodes[0], "chief", "repository:a:pull")),
			403, apierr.Denied)

		got = s.Want(s.Do("GET", "/api/v1/access", nil, "Authorization: Bearer "+admin), 200, "")
		if strings.Contains(string(got.Content), "eve") {
			t.Errorf("a refused request added eve to the access list: %s", got.Content)
		}
	})
}
