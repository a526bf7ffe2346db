package api

import (
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-chi/chi/v5"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// Each constant lists the kinds of caller, as everyCaller names them, that may make a call on the repository team/app.
const (
	admins     = "root "
	managers   = admins + "owner other-owner "
	monitors   = admins + "monitor "
	backups    = admins + "backup "
	users      = managers + "chief deleter pusher member person puller nothing neighbour "
	repoAdmins = admins + "chief owner team-robot "
	deleters   = repoAdmins + "deleter personal-token "
	pushers    = repoAdmins + "pusher member robot job person personal-token "
	scanners   = pushers + "scanner "
	pullers    = scanners + "deleter puller read-only-token "
	accounts   = pullers + "nothing neighbour other-owner monitor backup "
	anyToken   = accounts + "anonymous-token "
	everybody  = anyToken + "nobody disabled expired forged "
)

// calls maps each admin call, and each method of each /v2 endpoint, to the callers that may use it. Add a row whenever
// you add a call or an endpoint.
var calls = map[string]string{
	"GET root": anyToken, "HEAD root": anyToken,
	"GET catalog": anyToken, "HEAD catalog": anyToken,
	"GET tags": pullers, "HEAD tags": pullers,
	"GET referrers": pullers, "HEAD referrers": pullers,
	"GET manifest": pullers, "HEAD manifest": pullers, "PUT manifest": scanners, "DELETE manifest": deleters,
	"GET blob": pullers, "HEAD blob": pullers, "DELETE blob": deleters,
	"POST uploads": scanners,
	"GET upload":   scanners, "PATCH upload": scanners, "PUT upload": scanners, "DELETE upload": scanners,

	"GET /ca":           everybody,
	"GET /login":        everybody,
	"POST /logout":      everybody,
	"GET /openapi.json": anyToken,

	"GET /repositories":        anyToken,
	"GET /find":                anyToken,
	"GET /scan/targets":        anyToken,
	"GET /why":                 anyToken,
	"GET /host":                anyToken,
	"GET /port":                anyToken,
	"GET /digest":              pullers,
	"GET /scan/counts":         pullers,
	"GET /images/inspect":      pullers,
	"GET /images/companions":   pullers,
	"GET /images/leading-tags": pullers,
	"GET /images/preview":      pullers,
	"GET /tags":                pullers,
	"POST /tag/set":            pushers,
	"POST /tags/restore":       pushers,
	"POST /images/delete":      deleters,
	"GET /images/untagged":     pullers,
	"GET /repository/readme":   pullers,
	"POST /repository/set":     pushers,
	"POST /repository/delete":  deleters,
	"POST /repository/rename":  deleters,
	"POST /repository/restore": pushers,

	"GET /trash":           anyToken,
	"GET /tag/history":     pushers,
	"GET /collection":      admins,
	"POST /collection/now": repoAdmins,
	"POST /images/purge":   repoAdmins,

	"GET /policies":           managers,
	"GET /repository/readers": pushers,

	"GET /policy/explain":    pullers,
	"GET /policy/untagged":   pullers,
	"POST /policies/edit":    managers,
	"POST /policies/test":    managers,
	"POST /policy/set":       managers,
	"POST /policy/remove":    managers,
	"POST /policy/test":      managers,
	"GET /policies/stricter": admins,
	"POST /policy/run":       admins,

	"GET /bucket":         monitors,
	"POST /bucket/set":    admins,
	"POST /bucket/sync":   backups,
	"POST /bucket/pause":  admins,
	"POST /bucket/plan":   admins,
	"POST /bucket/resume": admins,
	"POST /bucket/remove": admins,

	"GET /allowlist":         managers,
	"POST /allowlist/add":    managers,
	"POST /allowlist/remove": managers,

	"GET /signers":        managers,
	"POST /signer/add":    managers,
	"POST /signer/set":    managers,
	"POST /signer/remove": managers,
	"GET /verify":         pullers,

	"GET /in-use":         admins,
	"POST /in-use/set":    repoAdmins + "neighbour other-owner personal-token",
	"POST /in-use/test":   repoAdmins + "neighbour other-owner personal-token",
	"POST /in-use/remove": admins,

	"GET /upstreams":         admins,
	"GET /upstream":          admins,
	"POST /upstream/add":     admins,
	"POST /upstream/set":     admins,
	"POST /upstream/plan":    admins,
	"POST /upstream/readers": admins,
	"POST /upstream/check":   admins,
	"POST /upstream/test":    admins,
	"POST /upstream/sync":    admins,
	"POST /upstream/accept":  admins,
	"POST /upstream/unblock": admins,
	"POST /upstream/remove":  admins,

	"GET /webhooks":           managers,
	"GET /webhook/deliveries": managers,
	"GET /webhook/defaults":   managers,
	"POST /webhook/add":       managers,
	"POST /webhook/set":       managers,
	"POST /webhook/test":      managers,
	"POST /webhook/replay":    managers,
	"POST /webhook/pause":     managers,
	"POST /webhook/resume":    managers,
	"POST /webhook/remove":    managers,
	"GET /events":             anyToken,
	"GET /events/stream":      anyToken,

	"GET /account":               users,
	"POST /account/password":     users,
	"POST /account/token/add":    users,
	"POST /account/token/revoke": users,

	"POST /access/token/revoke":    admins,
	"GET /access":                  managers,
	"GET /access/explain":          accounts,
	"GET /access/whoami":           accounts,
	"GET /access/identity":         managers,
	"GET /access/check":            managers,
	"GET /access/groups":           admins,
	"POST /access/group/add":       admins,
	"POST /access/group/remove":    admins,
	"POST /access/grant":           managers,
	"POST /access/revoke":          managers,
	"POST /access/disable":         admins,
	"POST /access/enable":          admins,
	"POST /access/user/add":        admins,
	"POST /access/change":          managers,
	"POST /access/remove":          managers,
	"POST /access/robot/add":       managers,
	"POST /access/robot/rotate":    managers,
	"GET /access/limits":           managers,
	"POST /access/limits/set":      admins,
	"GET /namespaces":              managers,
	"GET /namespace/preview":       admins,
	"POST /namespace/add":          admins,
	"POST /namespace/remove":       admins,
	"GET /access/inventory":        admins,
	"GET /access/providers":        admins,
	"POST /access/provider/add":    admins,
	"POST /access/provider/check":  admins,
	"POST /access/provider/plan":   admins,
	"POST /access/provider/remove": admins,
	"POST /access/provider/test":   admins,
	"GET /access/trust":            managers,
	"POST /access/trust/add":       managers,
	"POST /access/trust/remove":    managers,
	"POST /access/trust/test":      managers,

	"GET /cluster/status":            monitors + backups,
	"GET /cluster/ok-to-stop":        monitors + backups,
	"POST /cluster/invite":           admins,
	"GET /cluster/invites":           admins,
	"POST /cluster/invite/revoke":    admins,
	"POST /cluster/join":             admins,
	"POST /cluster/leave":            admins,
	"POST /cluster/remove":           admins,
	"POST /cluster/drain":            admins,
	"POST /cluster/serve-stale":      admins,
	"GET /cluster/await-revocations": accounts,
	"POST /cluster/set":              admins,
	"POST /cluster/finalize":         admins,
	"POST /cluster/transfer":         admins,
	"GET /cluster/secret/status":     admins,
	"POST /cluster/secret/rotate":    admins,
	"POST /cluster/secret/drop":      admins,
	"POST /acme/renew":               admins,
	"GET /audit":                     managers,
	"GET /doctor":                    monitors,
	"GET /compaction":                monitors,
	"POST /compaction/now":           admins,
	"GET /scrub":                     monitors,
	"POST /scrub/now":                admins,

	"POST /backup/hold":          backups,
	"POST /backup/finish":        backups,
	"GET /backup/batch":          backups,
	"GET /backup/state":          backups,
	"GET /backup/blobs/{digest}": backups,
}

// registryPaths has a path for each kind of route of /v2.
var registryPaths = map[string]string{
	"root": "/v2/", "catalog": "/v2/_catalog", "tags": "/v2/team/app/tags/list",
	"referrers": "/v2/team/app/referrers/" + apitest.SomeDigest,
	"manifest":  "/v2/team/app/manifests/1", "blob": "/v2/team/app/blobs/" + apitest.SomeDigest,
	"uploads": "/v2/team/app/blobs/uploads/?digest=wrong", "upload": "/v2/team/app/blobs/uploads/node-0.none",
}

// servedCalls returns the names of all API calls that a node serves, in the format of the keys of the calls table.
func servedCalls(f *apitest.Fixture) (names []string) {
	f.Must(nil, chi.Walk(f.Nodes[0].API.Handler().(chi.Routes),
		func(method, path string, _ http.Handler, _ ...func(http.Handler) http.Handler) error {
			if path, ok := strings.CutPrefix(path, client.Prefix); ok {
				names = append(names, method+" "+path)
			}
			return nil
		}))

	source, err := os.ReadFile("../../../api/registry/route.go")
	f.Must(source, err)
	for _, kind := range regexp.MustCompile(`kind = "(.*)"`).FindAllStringSubmatch(string(source), -1) {
		path, ok := registryPaths[kind[1]]
		if !ok {
			f.Fatalf("add a path for the route %s to registryPaths", kind[1])
		}
		for method := range strings.SplitSeq(f.Do("TRACE", path, nil).Header.Get("Allow"), ", ") {
			names = append(names, method+" "+kind[1])
		}
	}

	return names
}

// everyCaller returns the Authorization headers of each kind of caller: with its secret, and with a token.
func everyCaller(t *testing.T) (*apitest.Fixture, map[string][]string) {
	f, issuer := apitest.WithOIDCUsers(t, 1, nil)
	scopes := []string{"repository:team/app:*", "registry:catalog:*", "cluster:pier:admin", "account:self:*"}
	token := func(headers ...string) string {
		got := f.Do("GET", "/token?"+url.Values{"scope": scopes}.Encode(), nil, headers...)
		return "Authorization: Bearer " + f.IssuedToken(got).Token
	}
	both := func(header string) []string { return []string{header, token(header)} }
	addRobot := func(name, ttl, right, pattern string) []string {
		in := client.RobotRequest{Name: name, TTL: ttl, Grants: []client.Grant{{Right: right, Pattern: pattern}}}
		return both(apitest.BasicOf(name, apitest.Decode[client.RobotSecret](f, f.Admin("/access/robot/add", in)).Secret))
	}

	out := map[string][]string{
		"nobody": {"Accept: */*"}, "anonymous-token": {token()}, "forged": {token(f.As("root")) + "x"},
		"root": both(f.As("root")), "robot": addRobot("robot", "", "push", "team/app"),
		"scanner": addRobot("scanner", "", "scan", "team/**"),
		"expired": addRobot("expired", "1s", "admin", "**"),
		"monitor": addRobot("monitor", "", "monitor", "**"), "backup": addRobot("backup", "", "backup", "**"),
		"personal-token":  both(personalToken(f, "root", f.As("root"), client.TokenRequest{Name: "all"})),
		"read-only-token": both(personalToken(f, "root", f.As("root"), client.TokenRequest{Name: "pull", ReadOnly: true})),
	}

	for name, grants := range map[string][]string{
		"chief": {"admin:team/**"}, "deleter": {"pull:team/**", "delete:team/**"}, "pusher": {"push:team/**"},
		"puller": {"pull:team/**"}, "member": nil, "nothing": nil, "neighbour": {"admin:other/**"},
		"disabled": {"admin:**"}, "owner": {"owner:team/**"}, "other-owner": {"owner:other/**"},
	} {
		f.User(name, grants...)
		if name == "member" {
			editAccount(f, name, func(p *fsm.Principal) { p.Groups = []string{"engineering"} })
		}
		out[name] = both(f.As(name))
	}

	confined := apitest.Decode[client.RobotSecret](f, f.Admin("/access/robot/add", client.RobotRequest{
		Name: "team-robot", Namespace: "team", Grants: []client.Grant{{Right: "admin", Pattern: "team/**"}},
	}))
	f.Grant(confined.Name, "admin:**", "owner:other/**") // The API refuses these grants, and they have no effect.
	out[confined.Name] = both(apitest.BasicOf(confined.Name, confined.Secret))

	editAccount(f, "disabled", func(p *fsm.Principal) { p.Disabled = true })
	addTrustRule(f,
		client.TrustRule{Name: "job", Robot: "robot", Issuer: issuer.Issuer(), Audience: "registry", AnyJob: true})
	out["job"] = both(apitest.BasicOf("robot", issuer.Token(time.Now(), nil)))

	person := f.IssuedToken(f.PostToken(f.Nodes[0], browserLoginForm(f, f.Nodes[0])))
	out["person"] = both(apitest.BasicOf("jane.doe", person.RefreshToken))

	time.Sleep(2 * time.Second)
	return f, out
}

// Every kind of caller tries every API call, and must be refused unless the calls table allows it. The admin requests
// are deliberately invalid, so an allowed call fails after its authorization and changes nothing.
func TestEveryCallAdmitsOnlyItsListedCallers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, callers := everyCaller(t)
		served := servedCalls(f)

		for name := range calls {
			if !slices.Contains(served, name) {
				t.Errorf("%s has a row in the calls table, but the node doesn't serve it", name)
			}
		}

		for _, name := range served {
			allowed, ok := calls[name]
			if !ok {
				t.Errorf("the node serves %s, but the calls table has no row for it; add one", name)
				continue
			}

			method, call, _ := strings.Cut(name, " ")
			path, ok := registryPaths[call]
			if !ok {
				path = client.Prefix + strings.Replace(call, "{digest}", apitest.SomeDigest, 1) + "?repository=team/app&x=y"
			}

			for caller, headers := range callers {
				for _, header := range tier.Pick(headers[len(headers)-1:], headers) {
					got := f.Do(method, path, "{", header)
					refused := got.StatusCode == 401 || got.StatusCode == 403 || got.StatusCode == 429
					// A server error is tolerated for PathState, because the fixture has no Raft snapshot to send.
					broken := got.StatusCode >= 500 && call != client.PathState
					if broken || refused == slices.Contains(strings.Fields(allowed), caller) {
						t.Errorf("%s as %s (%.21s) = %d %s, want no server error, and access only for: %s",
							name, caller, header, got.StatusCode, got.Content, allowed)
					}
				}
			}
		}
	})
}
