package api

import (
	"encoding/csv"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"pier/fsm"
)

func TestPageOfActivity(t *testing.T) {
	t.Parallel()
	f := withPages(t, 2, audits(t, false))
	f.see(f.nodes[0], "/-/activity", 403, "", "Access control is off")
	f.user("root", "admin:**")
	f.user("alice", "push:team/**")
	root, alice := f.logIn(f.nodes[0], "root"), f.logIn(f.nodes[0], "alice")
	f.see(f.nodes[0], "/-/activity", 403, alice, `!href="/-/activity"`)
	f.see(f.nodes[0], "/-/activity.csv", 403, alice)
	f.see(f.nodes[0], "/-/activity", 401, "")

	// A push is one event, though its requests went to different nodes.
	push := func(n *testNode, repo string, tags ...string) {
		as := "Authorization: " + basic(f, "alice")
		for _, tag := range tags {
			f.do("POST", "/v2/"+repo+"/blobs/uploads/?digest="+digestOf([]byte("{}")), []byte("{}"), as)
			f.doOn(n, "PUT", "/v2/"+repo+"/manifests/"+tag, image("", []byte("{}")), as, "Content-Type: "+fsm.TypeOCIManifest)
		}
	}
	push(f.nodes[0], "team/app", "1.0")
	push(f.nodes[1], "team/app", "latest")
	push(f.nodes[0], "other/app", "1", "1")
	f.do("GET", "/v2/", nil, basicOf("alice", "wrong"))
	f.submit(f.nodes[1], "/-/access/grant", root, "subject=alice", "right=pull", "pattern=<b>")
	f.submit(f.nodes[1], "/-/access/grant", root, "subject=alice", "right=pull", "pattern==cmd/**")
	f.submit(f.nodes[1], "/-/access/grant", root, "subject=alice", "right=pull", "pattern=other/**")
	f.submit(f.nodes[1], "/-/tag/set", alice, "repository=team/app", "tag=latest", "digest="+someDigest)
	f.submit(f.nodes[1], "/-/tag/delete", root, "repository=team/app", "tag=1.0")
	eventually(t, func() error {
		for i, last := range []string{"GET root", "POST /api/v1/images/delete"} {
			if lines := auditLines(t, f.nodes[i]); len(lines) == 0 || lines[len(lines)-1].Action != last {
				return errors.New("lines are missing")
			}
		}
		return nil
	})
	f.see(f.nodes[0], "/-/activity", 200, root, `>team/app:1.0</a><span class="soft">, latest</span>`,
		"could not push to", "wrong password for",
		`<b>alice pull other/**</b>`, "deleted", "on all nodes", "Refused:", "!<b><b>")
	f.see(f.nodes[0], "/-/activity?only=refusals", 200, root, "could not push to", "!pushed")
	f.see(f.nodes[0], "/-/activity?who=root", 200, root, "granted", "!could not push to")
	f.see(f.nodes[0], "/-/activity?repository=other/app", 200, root, "could not push to", "!team/app")
	f.see(f.nodes[0], "/-/activity?only=pulls", 200, root, "--audit-pulls")
	f.see(f.nodes[0], "/-/activity?only=%3Cb%3E", 400, root, "!<b>")
	f.see(f.nodes[0], "/-/activity?before=yesterday", 400, root)
	f.see(f.nodes[0], "/-/activity?before="+url.QueryEscape(time.Now().Add(-time.Hour).Format(time.RFC3339)), 200, root,
		"Nothing.")

	a := f.do("GET", "/-/activity.csv?who=root", nil, "Cookie: "+root)
	rows, err := csv.NewReader(strings.NewReader(string(a.body))).ReadAll()
	if err != nil || len(rows) < 4 || !strings.HasPrefix(a.Header.Get("Content-Type"), "text/csv") {
		t.Errorf("the table: %v %v %q", err, a.Header, rows)
	}
	f.nodes[1].down()
	f.see(f.nodes[0], "/-/activity", 200, root, "without the lines of node-1")
}
