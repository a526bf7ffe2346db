package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
)

// disconnectingLog applies a command and disconnects the client before it answers.
type disconnectingLog struct {
	*nodeLog
	leave func()
}

func (l disconnectingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error) {
	answer, err := l.nodeLog.Propose(ctx, cmd)
	l.leave()
	if ctx.Done() != nil {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(5 * time.Second):
		}
	}
	return answer, err
}

// auditLines returns the lines of the first node.
func (f *fixture) auditLines() []client.AuditLine {
	f.Helper()
	page, err := f.nodes[0].cfg.Audit.Read(client.AuditRequest{Limit: 10_000})
	f.must(page, err)
	return page.Lines
}

// A change is logged as done even if its client disconnects before the answer. Otherwise it would count as a refusal,
// and of those only ten a second are logged.
func TestAuditOfChangesWithoutTheirClient(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, audits(t, false))
	f.user("root")
	n, d := f.nodes[0], digest.FromString("x")
	token := "Bearer " + f.token(n, "root", "repository:a:*", "cluster:pier:admin")
	f.must(n.log.Propose(t.Context(), fsm.LinkBlob{Repo: "a", Digest: d, Size: 1, Origin: n.id}))
	for _, change := range []struct{ method, path, body string }{
		{"DELETE", "/v2/a/blobs/" + d.String(), ""},
		{"POST", "/api/v1/access/grant", `{"subject":"root","right":"push","pattern":"b"}`},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		f.renew(n, n.blobs, disconnectingLog{n.log, cancel})
		r, err := http.NewRequestWithContext(ctx, change.method, n.url+change.path, strings.NewReader(change.body))
		f.must(r, err)
		r.Header.Set("Authorization", token)
		if resp, err := f.client.Do(r); err == nil {
			_ = resp.Body.Close()
		}
		eventually(t, func() error {
			for _, l := range f.auditLines() {
				if strings.HasPrefix(l.Action, change.method) && l.Status < 300 {
					return nil
				}
			}
			return fmt.Errorf("%s %s was done, but the log says %+v", change.method, change.path, f.auditLines())
		})
	}
}

// The log names the tags that a push by digest sets.
func TestAuditOfTagParameters(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, audits(t, false))
	f.user("root")
	path := "/v2/a/manifests/" + digest.FromBytes(emptyIndex()).String() + "?tag=prod&tag=latest"
	f.want(f.do("PUT", path, emptyIndex(), "Authorization: "+basic(f, "root"), "Content-Type: "+fsm.TypeOCIIndex), 201, "")
	eventually(t, func() error {
		lines := f.auditLines()
		if text := fmt.Sprintf("%+v", lines); !strings.Contains(text, "prod") || !strings.Contains(text, "latest") {
			return fmt.Errorf("no tags in %s", text)
		}
		return nil
	})
}

// A dangerous grant is logged, however many harmless grants come with it.
func TestAuditOfManyGrants(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, audits(t, false))
	f.user("root")
	in := client.RobotRequest{Name: "ci"}
	for i := range 20 {
		in.Grants = append(in.Grants, client.Grant{Right: "pull", Pattern: fmt.Sprintf("team/app-%d", i)})
	}
	in.Grants = append(in.Grants, client.Grant{Right: "admin", Pattern: "**"})
	body, err := json.Marshal(in)
	f.must(body, err)
	f.want(f.do("POST", "/api/v1/access/robot/add", body, "Authorization: "+basic(f, "root")), 200, "")
	eventually(t, func() error {
		if lines := f.auditLines(); len(lines) != 1 || !strings.Contains(lines[0].Target, "admin:**") {
			return fmt.Errorf("no admin grant in %+v", lines)
		}
		return nil
	})
}

// A client that follows the links gets each repository once.
func TestCatalogPagesOfSingleGrants(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	f.user("pat", "pull:a/x", "pull:b/y", "pull:c/*")
	n := f.nodes[0]
	for _, repo := range []fsm.Repo{"a/x", "a/x2", "b/y", "c/z"} {
		f.must(n.log.Propose(t.Context(), fsm.LinkBlob{Repo: repo, Digest: digest.FromString("x"), Size: 1, Origin: n.id}))
	}
	var all []string
	for path := "/v2/_catalog?n=1"; path != "" && len(all) < 10; {
		got := f.want(f.do("GET", path, nil, "Authorization: "+basic(f, "pat")), 200, "")
		var page struct{ Repositories []string }
		f.must(nil, json.Unmarshal(got.body, &page))
		all = append(all, page.Repositories...)
		path, _, _ = strings.Cut(strings.TrimPrefix(got.Header.Get("Link"), "<"), ">")
	}
	if want := []string{"a/x", "b/y", "c/z"}; !slices.Equal(all, want) {
		t.Errorf("the pages have %q, want %q", all, want)
	}
}

// The host name of a web page may resolve to the proxy, which forwards that name. The node rejects such requests, also
// if the proxy is not a trusted one, or adds the name to a header that the page has set.
func TestForeignNamesBehindAProxy(t *testing.T) {
	t.Parallel()
	for _, proxies := range []string{"127.0.0.0/8", "192.0.2.0/24"} {
		f := newFixture(t, 1, func(c *Config) { c.Access.Proxies = mustPrefixes(t, proxies) })
		for _, x := range []struct{ host, forwarded string }{
			{"evil.example", "evil.example"}, {"pier:5000", "evil.example"}, {"pier:5000", "registry.lan, evil.example"},
		} {
			r, err := http.NewRequestWithContext(t.Context(), "POST", f.nodes[0].url+"/v2/a/blobs/uploads/", nil)
			f.must(r, err)
			r.Host = x.host
			r.Header.Set("X-Forwarded-Host", x.forwarded)
			resp, err := f.client.Do(r)
			f.must(resp, err)
			if _ = resp.Body.Close(); resp.StatusCode != 403 {
				t.Errorf("Host %s, forwarded %s: %d", x.host, x.forwarded, resp.StatusCode)
			}
		}
	}
}

// A request that began before the node had the latest state is checked again with the current permissions.
func TestRequestsThatBeganBeforeTheNodeCaughtUp(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	f.user("alice", "pull:a")
	n := f.nodes[0]
	session := func() *access.Session {
		r, err := http.NewRequestWithContext(t.Context(), "GET", n.url+"/v2/a/manifests/1", nil)
		f.must(r, err)
		r.Header.Set("Authorization", basic(f, "alice"))
		r.RemoteAddr = "127.0.0.1:1"
		x := &request.Info{Caller: auth.AnonymousCaller()}
		s, err := n.api.access.Authorize(x, r, access.Permission{Need: access.Pull, Repo: "a"})
		f.must(s, err)
		return s
	}
	early, other := session(), session()
	f.must(n.log.Propose(t.Context(), fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "pull", Pattern: "a"}}))
	// only the first request waits for the log
	if err := other.Wait(t.Context(), images.SinceStart); err != access.ErrLogin {
		t.Errorf("the first request: %v", err)
	}
	if err := early.Wait(t.Context(), images.SinceStart); err != access.ErrLogin {
		t.Errorf("the second request: %v", err)
	}
}
