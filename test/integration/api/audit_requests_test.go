package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// The audit log lists the changes and refused requests of all nodes, names the user of each, and contains no secrets.
func TestAuditRecordsChangesAndRefusalsOfAllNodes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, apitest.Audits(t, false))
		f.User("root")
		f.User("alice", "pull:a")

		upload := f.Do("POST", "/v2/c/blobs/uploads/", nil, f.As("root")).Header.Get("Location")
		f.Want(f.Do("PATCH", upload, nil, f.As("root")), 202, "") // A PATCH changes nothing yet, so it isn't audited.
		f.Want(f.Do("PUT", upload+"?digest="+apitest.DigestOf(nil), nil, f.As("root")), 201, "")

		f.Want(f.DoOn(f.Nodes[1], "PUT", "/v2/a/manifests/1", apitest.EmptyIndex(), f.As("alice"),
			"Content-Type: "+oci.TypeOCIIndex), 403, apierr.Denied)
		f.Want(f.Do("GET", "/v2/", nil, f.As("nobody")), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/v2/", nil), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/v2/a/tags/list", nil, f.As("alice")), 404, apierr.NameUnknown)
		f.Want(f.Do("HEAD", "/v2/a/manifests/1", nil, f.As("alice")), 404, "")
		f.Want(f.Do("GET", "/v2/b/tags/list", nil, f.As("alice")), 403, apierr.Denied)

		root := f.Token(f.Nodes[0], "root", "cluster:pier:admin")
		var page client.AuditPage
		var lines []client.AuditLine
		read := func(query string) apitest.Answer {
			got := f.Want(f.Do("GET", "/api/v1/audit"+query, nil, "Authorization: Bearer "+root), 200, "")
			page = client.AuditPage{}
			f.Must(nil, json.Unmarshal(got.Content, &page))
			lines = page.Lines
			return got
		}

		want := []string{"root PUT upload 201", "alice PUT manifest 403", " GET root 401", "alice GET tags 403"}
		apitest.Eventually(t, func() error {
			got := read("")
			var said []string
			for _, l := range lines {
				said = append(said, fmt.Sprintf("%s %s %d", l.Principal, l.Action, l.Status))
			}
			if !slices.Equal(said, want) {
				return fmt.Errorf("audit log = %q, want %q", said, want)
			}
			if strings.Contains(string(got.Content), "password") || strings.Contains(string(got.Content), root) {
				t.Errorf("the audit log contains a password or credentials, want no secrets: %s", got.Content)
			}
			return nil
		})

		l := lines[1]
		if l.Repository != "a" || l.Reference != "1" || l.Address != "127.0.0.1" || l.Request == "" || l.Node != "node-1" {
			t.Errorf("audit line of the refusal = %+v, want a:1 from 127.0.0.1 on node-1, with a request ID", l)
		}

		for query, want := range map[string]int{
			"principal=alice": 2, "principal=alic": 0, "repository=a": 1, "repository=b": 1,
			"principal=alice&repository=a": 1, "principal=root&repository=b": 0,
			"since=" + lines[1].Time.Format(time.RFC3339Nano): 2, "since=" + lines[3].Time.Format(time.RFC3339Nano): 0,
		} {
			if read("?" + query); len(lines) != want {
				t.Errorf("audit lines for the query %s = %+v, want %d lines", query, lines, want)
			}
		}

		if read("?limit=1"); len(lines) != 1 || lines[0].Status != 403 {
			t.Errorf("audit lines with limit=1 = %+v, want only the last refusal", lines)
		}

		read("") // a failed login is recorded under its name if a user has that name
		after := page.Next
		f.Want(f.DoOn(f.Nodes[1], "GET", "/v2/", nil, apitest.BasicOf("alice", "wrong")), 401, apierr.Unauthorized)
		f.Want(f.Do("POST", "/token", []byte("grant_type=password&username=alice&password=wrong"),
			"Content-Type: application/x-www-form-urlencoded"), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("my-password", "alice")), 401, apierr.Unauthorized)

		apitest.Eventually(t, func() error {
			read("?after=" + url.QueryEscape(after))
			if said := names(lines); said != "alice alice  " {
				return fmt.Errorf("the failed logins have the names %q, want alice twice and one without a name: %+v", said, lines)
			}
			return nil
		})

		if read("?after=" + url.QueryEscape(page.Next)); len(lines) != 0 {
			t.Errorf("lines after the last one: %+v, want none", lines)
		}
		if read("?principal=alice"); len(lines) != 4 {
			t.Errorf("alice's requests and failed logins: %+v, want 4 lines", lines)
		}
	})
}

// names returns the user names of the audit lines as one string, including the names from failed logins.
func names(lines []client.AuditLine) (all string) {
	for _, l := range lines {
		all += l.Claimed + l.Principal + " "
	}
	return all
}

func TestAuditRefusesBadRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.User("root")
		f.User("alice", "pull:a")
		root := f.Token(f.Nodes[0], "root", "cluster:pier:admin")
		f.Want(f.Do("GET", "/api/v1/audit?after=x", nil, "Authorization: Bearer "+root), 400, apierr.Invalid)
		f.Want(f.Do("GET", "/api/v1/audit?limit=x", nil, "Authorization: Bearer "+root), 400, apierr.Invalid)
		f.Want(f.Do("GET", "/api/v1/audit", nil, f.As("alice")), 403, apierr.Denied)
		f.Want(f.Do("GET", "/api/v1/audit", nil), 401, apierr.Unauthorized)
	})
}

// The audit log records who downloads the replicated state, because the state contains all password hashes.
func TestStateDownloadsAreAudited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.User("root")
		// Store a Raft configuration, because the state can't be downloaded without one.
		f.Nodes[0].State.StoreConfiguration(f.Nodes[0].Log.NextIndex(), raft.Configuration{})
		f.Want(f.Do("GET", "/api/v1/backup/state", nil, f.As("root")), 200, "")
		apitest.Eventually(t, func() error {
			var page client.AuditPage
			f.Must(nil,
				json.Unmarshal(f.Want(f.Do("GET", "/api/v1/audit", nil, f.As("root")), 200, "").Content, &page))
			if len(page.Lines) != 1 || page.Lines[0].Principal != "root" || page.Lines[0].Action != "GET /api/v1/backup/state" {
				return fmt.Errorf("the log has %+v, want only root's download of the state", page.Lines)
			}
			return nil
		})
	})
}

// The response to an audit query lists the nodes that didn't respond, because their audit lines are missing from it.
func TestAuditNamesUnreachableNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, apitest.Audits(t, false))
		f.User("root")

		silent := func() []string {
			t.Helper()
			var page client.AuditPage
			f.Must(nil,
				json.Unmarshal(f.Want(f.Do("GET", "/api/v1/audit", nil, f.As("root")), 200, "").Content, &page))
			return page.Unreachable
		}

		if got := silent(); len(got) != 0 {
			t.Errorf("the audit query lists %q as unreachable although all nodes respond, want none", got)
		}

		f.Nodes[1].Down()
		if got := silent(); !slices.Equal(got, []string{"node-1"}) {
			t.Errorf("unreachable nodes = %q, want only node-1", got)
		}
	})
}

// Pulls are logged only if the settings say so. A relayed request is logged only by the node that the client sent it
// to.
func TestPullsAreAuditedOnceAndOnlyIfEnabled(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, pulls := range []bool{true, false} {
			f := apitest.WithAccess(t, 2, apitest.Audits(t, pulls))
			f.User("root")
			f.User("alice", "push:**")
			alice := f.As("alice")

			content := apitest.RandomBytes(100)
			upload := f.Want(f.DoOn(f.Nodes[0], "POST", "/v2/a/blobs/uploads/", nil, alice), 202, "").Header.Get("Location")
			f.Want(f.DoOn(f.Nodes[1], "PUT", upload+"?digest="+apitest.DigestOf(content), content, alice), 201, "")
			f.Want(f.Do("PUT", "/v2/a/manifests/1", apitest.EmptyIndex(), alice, "Content-Type: "+oci.TypeOCIIndex), 201, "")
			f.Want(f.Do("GET", "/v2/a/manifests/1", nil, alice), 200, "")
			f.Want(f.Do("HEAD", "/v2/a/blobs/"+apitest.DigestOf(content), nil, alice), 200, "")
			f.Want(f.Do("GET", "/v2/a/tags/list", nil, alice), 200, "")
			f.Want(f.Do("DELETE", "/v2/a/manifests/1", nil, alice), 403, apierr.Denied) // This writes the last audit line.

			want := "0 PUT manifest 201, 0 GET manifest 200, 0 HEAD blob 200, 0 DELETE manifest 403, 1 PUT upload 201"
			if !pulls {
				want = strings.ReplaceAll(want, "0 GET manifest 200, 0 HEAD blob 200, ", "")
			}

			apitest.Eventually(t, func() error {
				var said []string
				for i, n := range f.Nodes {
					for _, l := range n.AuditLines() {
						said = append(said, fmt.Sprint(i, " ", l.Action, " ", l.Status))
					}
				}
				if got := strings.Join(said, ", "); got != want {
					return fmt.Errorf("audit logs with pull logging set to %v = %s, want %s", pulls, got, want)
				}
				return nil
			})
		}
	})
}

// Unauthenticated clients can't create overlong or forged audit lines, or lines that are attributed to a real user.
func TestUnknownClientsCannotForgeAuditLines(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.User("root")
		f.User("alice", "pull:a")
		root := f.As("root")

		form := []byte("grant_type=password&username=root&password=guess")
		f.Want(f.Do("POST", "/token", form, "Content-Type: application/x-www-form-urlencoded"), 401, apierr.Unauthorized)
		f.Want(f.Do("POST", "/api/v1/"+strings.Repeat("x", 10_000)+"%0a%1b[2Jforged", nil), 404, apierr.Unsupported)
		f.Want(f.Do(strings.Repeat("X", 10_000), "/v2/a/manifests/1", nil), 405, apierr.Unsupported)
		f.Want(f.Do("POST", "/nowhere", nil), 404, apierr.Unsupported)

		for range 5 {
			f.Want(f.Do("PUT", "/v2/a/manifests/1", nil), 401, apierr.Unauthorized)
		}
		for range 5 { // Authenticated users have their own rate limits, so alice's refusals are still recorded.
			f.Want(f.Do("PUT", "/v2/a/manifests/1", nil, f.As("alice")), 403, apierr.Denied)
		}

		f.Want(f.Do("POST", "/api/v1/access/grant", []byte(`{"subject":"alice","right":"push","pattern":"b/**"}`), root), 200,
			"")
		f.Want(f.Do("POST", "/api/v1/access/change",
			[]byte(`{"name":"alice","password":"another one","groups":["x","y\n"],"disabled":false}`), root), 400,
			apierr.Invalid)

		want := []string{
			" POST token  401", " POST /api/v1/*  404",
			"anonymous PUT manifest  401", "anonymous PUT manifest  401", "anonymous PUT manifest  401",
			"anonymous PUT manifest  401", "anonymous PUT manifest  401",
			"alice PUT manifest  403", "alice PUT manifest  403", "alice PUT manifest  403", "alice PUT manifest  403",
			"alice PUT manifest  403",
			"root POST /api/v1/access/grant alice push b/** 200",
			"root POST /api/v1/access/change alice password groups disabled 400",
		}

		apitest.Eventually(t, func() error {
			var said []string
			for _, l := range f.Nodes[0].AuditLines() {
				said = append(said, fmt.Sprintf("%s %s %s %d", cmp.Or(l.Principal, l.Kind), l.Action, l.Target, l.Status))
			}
			if !slices.Equal(said, want) {
				return fmt.Errorf("audit log = %q, want %q", said, want)
			}
			return nil
		})
	})
}

// disconnectingLog applies a command and disconnects the client before it answers.
type disconnectingLog struct {
	*apitest.Log
	leave func()
}

func (l disconnectingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	answer, err := l.Log.Propose(ctx, cmd)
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

// A change is audited as successful even if its client disconnects before the response. Otherwise it would count as a
// refusal and could be dropped, because only ten refusals per second are recorded.
func TestChangeIsAuditedAsSuccessfulAfterClientDisconnects(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.User("root")
		n, d := f.Nodes[0], digest.FromString("x")
		token := "Bearer " + f.Token(n, "root", "repository:a:*", "cluster:pier:admin")
		f.Must(n.Log.Propose(t.Context(), fsm.LinkBlob{Repo: "a", Digest: d, Size: 1, Origin: n.ID}))

		for _, change := range []struct{ method, path, body string }{
			{"DELETE", "/v2/a/blobs/" + d.String(), ""},
			{"POST", "/api/v1/access/grant", `{"subject":"root","right":"push","pattern":"b"}`},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			n.UseLog(disconnectingLog{n.Log, cancel})

			r, err := http.NewRequestWithContext(ctx, change.method, n.URL+change.path, strings.NewReader(change.body))
			f.Must(r, err)
			r.Header.Set("Authorization", token)
			if resp, err := f.Client.Do(r); err == nil {
				_ = resp.Body.Close()
			}

			apitest.Eventually(t, func() error {
				for _, l := range f.Nodes[0].AuditLines() {
					if strings.HasPrefix(l.Action, change.method) && l.Status < 300 {
						return nil
					}
				}
				return fmt.Errorf("%s %s was audited as %+v, want a success", change.method, change.path, f.Nodes[0].AuditLines())
			})
		}
	})
}

// The log names the tags that a push by digest sets.
func TestAuditListsTagsSetByAPushByDigest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.User("root")
		path := "/v2/a/manifests/" + digest.FromBytes(apitest.EmptyIndex()).String() + "?tag=prod&tag=latest"
		f.Want(f.Do("PUT", path, apitest.EmptyIndex(), f.As("root"), "Content-Type: "+oci.TypeOCIIndex), 201, "")
		apitest.Eventually(t, func() error {
			lines := f.Nodes[0].AuditLines()
			if text := fmt.Sprintf("%+v", lines); !strings.Contains(text, "prod") || !strings.Contains(text, "latest") {
				return fmt.Errorf("audit lines = %s, want the tags prod and latest", text)
			}
			return nil
		})
	})
}

// Repeating a push changes nothing, but gets its own audit entry. That entry must not be merged with the replicated
// record of the first push.
func TestRepeatedPushGetsItsOwnAuditEntry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.LogEpoch = time.Now().UnixMilli() // Lines match only events of about the same time.
		f.User("root", "admin:**")

		for _, id := range []string{"first", "second"} {
			f.Want(f.Do("PUT", "/v2/a/manifests/prod", apitest.EmptyIndex(),
				f.As("root"), "Content-Type: "+oci.TypeOCIIndex, "X-Request-Id: "+id), 201, "")
			time.Sleep(6 * time.Second)
		}

		var page client.AuditPage
		response := f.Want(f.Do("GET", "/api/v1/audit?limit=1", nil, f.As("root")), 200, "")
		f.Must(response, json.Unmarshal(response.Content, &page))

		if len(page.Lines) != 1 || page.Lines[0].Request != "second" || page.Lines[0].Replicated {
			t.Errorf("newest audit entries = %+v, want only the second push, not marked as replicated", page.Lines)
		}
	})
}

// A dangerous grant is logged, however many harmless grants come with it.
func TestAuditShowsAnAdminGrantAmongManyOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.User("root")

		in := client.RobotRequest{Name: "ci"}
		for i := range 20 {
			in.Grants = append(in.Grants, client.Grant{Right: "pull", Pattern: fmt.Sprintf("team/app-%d", i)})
		}
		in.Grants = append(in.Grants, client.Grant{Right: "admin", Pattern: "**"})

		body, err := json.Marshal(in)
		f.Must(body, err)
		f.Want(f.Do("POST", "/api/v1/access/robot/add", body, f.As("root")), 200, "")

		apitest.Eventually(t, func() error {
			if lines := f.Nodes[0].AuditLines(); len(lines) != 1 || !strings.Contains(lines[0].Target, "admin:**") {
				return fmt.Errorf("audit lines = %+v, want one line that names the grant admin:**", lines)
			}
			return nil
		})
	})
}
