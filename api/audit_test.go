package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pier/api/apierr"
	"pier/api/audit"
	"pier/api/client"
	"pier/fsm"
)

// audits gives each node an audit log that runs until the test ends.
func audits(t *testing.T, pulls bool) func(*Config) {
	return func(c *Config) {
		a := audit.Open(audit.Config{
			Dir: t.TempDir(), ID: string(c.ID), Name: c.Name, Pulls: pulls, Space: func(int64) error { return nil },
			Max: 1 << 20, Logger: slog.New(slog.DiscardHandler),
		})
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- a.Run(ctx) }()
		t.Cleanup(func() {
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
		c.Audit = a
	}
}

// The log has the changes and refused requests of all nodes with their users, and no secrets.
func TestAudit(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 2, audits(t, false))
	f.user("root")
	f.user("alice", "pull:a")
	upload := f.do("POST", "/v2/c/blobs/uploads/", nil, "Authorization: "+basic(f, "root")).Header.Get("Location")
	f.want(f.do("PATCH", upload, nil, "Authorization: "+basic(f, "root")), 202, "") // not recorded: it changes nothing yet
	f.want(f.do("PUT", upload+"?digest="+digestOf(nil), nil, "Authorization: "+basic(f, "root")), 201, "")
	f.want(f.doOn(f.nodes[1], "PUT", "/v2/a/manifests/1", emptyIndex(), "Authorization: "+basic(f, "alice"),
		"Content-Type: "+fsm.TypeOCIIndex), 403, apierr.Denied)
	f.want(f.do("GET", "/v2/", nil, "Authorization: "+basic(f, "nobody")), 401, apierr.Unauthorized)
	f.want(f.do("GET", "/v2/", nil), 401, apierr.Unauthorized)
	f.want(f.do("GET", "/v2/a/tags/list", nil, "Authorization: "+basic(f, "alice")), 404, apierr.NameUnknown)
	f.want(f.do("HEAD", "/v2/a/manifests/1", nil, "Authorization: "+basic(f, "alice")), 404, "")
	f.want(f.do("GET", "/v2/b/tags/list", nil, "Authorization: "+basic(f, "alice")), 403, apierr.Denied)
	root := f.token(f.nodes[0], "root", "cluster:pier:admin")
	var page client.AuditPage
	var lines []client.AuditLine
	read := func(query string) answer {
		got := f.want(f.do("GET", "/api/v1/audit"+query, nil, "Authorization: Bearer "+root), 200, "")
		page = client.AuditPage{}
		f.must(nil, json.Unmarshal(got.body, &page))
		lines = page.Lines
		return got
	}
	want := []string{"root PUT upload 201", "alice PUT manifest 403", " GET root 401", "alice GET tags 403"}
	eventually(t, func() error {
		got := read("")
		var said []string
		for _, l := range lines {
			said = append(said, fmt.Sprintf("%s %s %d", l.Principal, l.Action, l.Status))
		}
		if !slices.Equal(said, want) {
			return fmt.Errorf("the log says %q", said)
		}
		if strings.Contains(string(got.body), "password") || strings.Contains(string(got.body), root) {
			t.Errorf("a secret is in the log: %s", got.body)
		}
		return nil
	})
	l := lines[1]
	if l.Repository != "a" || l.Reference != "1" || l.Address != "127.0.0.1" || l.Request == "" || l.Node != "node-1" {
		t.Errorf("a refusal: %+v", l)
	}
	for query, want := range map[string]int{
		"principal=alice": 2, "principal=alic": 0, "repository=a": 1, "repository=b": 1,
		"principal=alice&repository=a": 1, "principal=root&repository=b": 0,
		"since=" + lines[1].Time.Format(time.RFC3339Nano): 2, "since=" + lines[3].Time.Format(time.RFC3339Nano): 0,
	} {
		if read("?" + query); len(lines) != want {
			t.Errorf("%s: %+v", query, lines)
		}
	}
	if read("?limit=1"); len(lines) != 1 || lines[0].Status != 403 {
		t.Errorf("the newest: %+v", lines)
	}
	read("") // a failed login is recorded under its name if a user has that name
	after := page.Next
	f.want(f.doOn(f.nodes[1], "GET", "/v2/", nil, basicOf("alice", "wrong")), 401, apierr.Unauthorized)
	f.want(f.do("POST", "/token", []byte("grant_type=password&username=alice&password=wrong"),
		"Content-Type: application/x-www-form-urlencoded"), 401, apierr.Unauthorized)
	f.want(f.do("GET", "/v2/", nil, basicOf("my-password", "")), 401, apierr.Unauthorized)
	eventually(t, func() error {
		read("?after=" + url.QueryEscape(after))
		said := ""
		for _, l := range lines {
			said += l.Claimed + l.Principal + " "
		}
		if said != "alice alice  " {
			return fmt.Errorf("the failed logins have the names %q: %+v", said, lines)
		}
		return nil
	})
	if read("?after=" + url.QueryEscape(page.Next)); len(lines) != 0 {
		t.Errorf("lines after the last one: %+v", lines)
	}
	if read("?principal=alice"); len(lines) != 4 {
		t.Errorf("alice's requests and failed logins: %+v", lines)
	}
}

func TestAuditRefusesBadRequests(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, audits(t, false))
	f.user("root")
	f.user("alice", "pull:a")
	root := f.token(f.nodes[0], "root", "cluster:pier:admin")
	f.want(f.do("GET", "/api/v1/audit?after=x", nil, "Authorization: Bearer "+root), 400, apierr.Invalid)
	f.want(f.do("GET", "/api/v1/audit?limit=x", nil, "Authorization: Bearer "+root), 400, apierr.Invalid)
	f.want(f.do("GET", "/api/v1/audit", nil, "Authorization: "+basic(f, "alice")), 403, apierr.Denied)
	f.want(f.do("GET", "/api/v1/audit", nil), 401, apierr.Unauthorized)
}

// A copy of the state has the hashes of all passwords, so the log says who got one.
func TestAuditHasCopiesOfTheState(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, audits(t, false))
	f.user("root")
	f.log.index++
	f.nodes[0].state.StoreConfiguration(f.log.index, raft.Configuration{}) // a state without one can't be copied
	f.want(f.do("GET", "/api/v1/backup/state", nil, "Authorization: "+basic(f, "root")), 200, "")
	eventually(t, func() error {
		var page client.AuditPage
		f.must(nil,
			json.Unmarshal(f.want(f.do("GET", "/api/v1/audit", nil, "Authorization: "+basic(f, "root")), 200, "").body, &page))
		if len(page.Lines) != 1 || page.Lines[0].Principal != "root" || page.Lines[0].Action != "GET /api/v1/backup/state" {
			return fmt.Errorf("the log has %+v", page.Lines)
		}
		return nil
	})
}

// The answer names the nodes that don't respond, because their lines are missing.
func TestAuditNamesUnreachableNodes(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 2, audits(t, false))
	f.user("root")
	silent := func() []string {
		t.Helper()
		var page client.AuditPage
		f.must(nil,
			json.Unmarshal(f.want(f.do("GET", "/api/v1/audit", nil, "Authorization: "+basic(f, "root")), 200, "").body, &page))
		return page.Unreachable
	}
	if got := silent(); len(got) != 0 {
		t.Errorf("all nodes respond, but these are unreachable: %q", got)
	}
	f.nodes[1].down()
	if got := silent(); !slices.Equal(got, []string{"node-1"}) {
		t.Errorf("node-1 is down, but these are unreachable: %q", got)
	}
}

// Pulls are logged only if the settings say so. A relayed request is logged only by the node that the client sent it
// to.
func TestAuditOfPulls(t *testing.T) {
	t.Parallel()
	for _, pulls := range []bool{true, false} {
		f := withAccess(t, 2, audits(t, pulls))
		f.user("root")
		f.user("alice", "push:**")
		alice := "Authorization: " + basic(f, "alice")
		content := randomBytes(100)
		upload := f.want(f.doOn(f.nodes[0], "POST", "/v2/a/blobs/uploads/", nil, alice), 202, "").Header.Get("Location")
		f.want(f.doOn(f.nodes[1], "PUT", upload+"?digest="+digestOf(content), content, alice), 201, "")
		f.want(f.do("PUT", "/v2/a/manifests/1", emptyIndex(), alice, "Content-Type: "+fsm.TypeOCIIndex), 201, "")
		f.want(f.do("GET", "/v2/a/manifests/1", nil, alice), 200, "")
		f.want(f.do("HEAD", "/v2/a/blobs/"+digestOf(content), nil, alice), 200, "")
		f.want(f.do("GET", "/v2/a/tags/list", nil, alice), 200, "")
		f.want(f.do("DELETE", "/v2/a/manifests/1", nil, alice), 403, apierr.Denied) // the last line
		want := "0 PUT manifest 201, 0 GET manifest 200, 0 HEAD blob 200, 0 DELETE manifest 403, 1 PUT upload 201"
		if !pulls {
			want = strings.ReplaceAll(want, "0 GET manifest 200, 0 HEAD blob 200, ", "")
		}
		eventually(t, func() error {
			var said []string
			for i, n := range f.nodes {
				for _, l := range auditLines(t, n) {
					said = append(said, fmt.Sprint(i, " ", l.Action, " ", l.Status))
				}
			}
			if got := strings.Join(said, ", "); got != want {
				return fmt.Errorf("with pulls %v the logs say %s", pulls, got)
			}
			return nil
		})
	}
}

// Unknown clients can't create long or forged lines, or lines under a user's name.
func TestAuditOfUnknownClients(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, audits(t, false))
	f.user("root")
	f.user("alice", "pull:a")
	root := "Authorization: " + basic(f, "root")
	form := []byte("grant_type=password&username=root&password=guess")
	f.want(f.do("POST", "/token", form, "Content-Type: application/x-www-form-urlencoded"), 401, apierr.Unauthorized)
	f.want(f.do("POST", "/api/v1/"+strings.Repeat("x", 10_000)+"%0a%1b[2Jforged", nil), 404, apierr.Unsupported)
	f.want(f.do(strings.Repeat("X", 10_000), "/v2/a/manifests/1", nil), 405, apierr.Unsupported)
	f.want(f.do("POST", "/nowhere", nil), 404, apierr.Unsupported)
	for range 5 {
		f.want(f.do("PUT", "/v2/a/manifests/1", nil), 401, apierr.Unauthorized)
	}
	for range 5 { // known users have limits of their own
		f.want(f.do("PUT", "/v2/a/manifests/1", nil, "Authorization: "+basic(f, "alice")), 403, apierr.Denied)
	}
	f.want(f.do("POST", "/api/v1/access/grant", []byte(`{"subject":"alice","right":"push","pattern":"b/**"}`), root), 200,
		"")
	f.want(f.do("POST", "/api/v1/access/change",
		[]byte(`{"name":"alice","password":"another one","groups":["x","y\n"],"disabled":false}`), root), 400, apierr.Invalid)
	want := []string{
		" POST token  401", " POST /api/v1/*  404",
		"anonymous PUT manifest  401", "anonymous PUT manifest  401", "anonymous PUT manifest  401",
		"anonymous PUT manifest  401", "anonymous PUT manifest  401",
		"alice PUT manifest  403", "alice PUT manifest  403", "alice PUT manifest  403", "alice PUT manifest  403",
		"alice PUT manifest  403",
		"root POST /api/v1/access/grant alice push b/** 200",
		"root POST /api/v1/access/change alice password groups=x,y  disabled=false 400",
	}
	eventually(t, func() error {
		var said []string
		for _, l := range auditLines(t, f.nodes[0]) {
			said = append(said, fmt.Sprintf("%s %s %s %d", cmp.Or(l.Principal, l.Kind), l.Action, l.Target, l.Status))
		}
		if !slices.Equal(said, want) {
			return fmt.Errorf("the log says %q", said)
		}
		return nil
	})
}

// auditLines returns the lines of a node's audit log.
func auditLines(t *testing.T, n *testNode) []client.AuditLine {
	t.Helper()
	page, err := n.cfg.Audit.Read(client.AuditRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return page.Lines
}
