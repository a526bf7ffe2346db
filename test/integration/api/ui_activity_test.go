package api

import (
	"encoding/csv"
	"errors"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
)

func TestActivityPageListsAndFiltersEventsOfAllNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 2, apitest.Audits(t, false))
		f.See(f.Nodes[0], "/-/activity", 403, "", "Access control is off")
		f.User("root", "admin:**")
		f.User("alice", "push:team/**")
		root, alice := logIn(f, f.Nodes[0], "root"), logIn(f, f.Nodes[0], "alice")
		f.See(f.Nodes[0], "/-/activity", 403, alice, `!href="/-/activity"`)
		f.See(f.Nodes[0], "/-/activity.csv", 403, alice)
		f.See(f.Nodes[0], "/-/activity", 401, "")

		// The Activity page shows a push as a single event, even if its requests went to different nodes.
		push := func(n *apitest.Node, repo string, tags ...string) {
			as := f.As("alice")
			for _, tag := range tags {
				f.Do("POST", "/v2/"+repo+"/blobs/uploads/?digest="+apitest.DigestOf([]byte("{}")), []byte("{}"), as)
				f.DoOn(n, "PUT", "/v2/"+repo+"/manifests/"+tag, apitest.Image("", []byte("{}")), as,
					"Content-Type: "+oci.TypeOCIManifest)
			}
		}
		push(f.Nodes[0], "team/app", "1.0")
		push(f.Nodes[1], "team/app", "latest")
		push(f.Nodes[0], "other/app", "1", "1")
		f.Do("GET", "/v2/", nil, apitest.BasicOf("alice", "wrong"))
		submit(f, f.Nodes[1], "/-/access/grant", root, "subject=alice", "right=pull", "pattern=<b>")
		submit(f, f.Nodes[1], "/-/access/grant", root, "subject=alice", "right=pull", "pattern==cmd/**")
		submit(f, f.Nodes[1], "/-/access/grant", root, "subject=alice", "right=pull", "pattern=other/**")
		submit(f, f.Nodes[1], "/-/tag/set", alice, "repository=team/app", "tag=latest", "digest="+apitest.SomeDigest)
		submit(f, f.Nodes[1], "/-/tag/delete", root, "repository=team/app", "tag=1.0")
		apitest.Eventually(t, func() error {
			for i, last := range []string{"GET root", "POST /api/v1/images/delete"} {
				if lines := f.Nodes[i].AuditLines(); len(lines) == 0 || lines[len(lines)-1].Action != last {
					return errors.New("lines are missing")
				}
			}
			return nil
		})
		f.See(f.Nodes[0], "/-/activity", 200, root, `>team/app:1.0</a><span class="soft">, latest</span>`,
			"could not push to", "could not log in as",
			`granted <b>alice</b> the <b>pull</b> permission on <b>other/**</b>`, "deleted", "on all nodes",
			"could not grant", "!<b><b>")
		f.See(f.Nodes[0], "/-/activity?only=refusals", 200, root, "could not push to", "!pushed")
		f.See(f.Nodes[0], "/-/activity?who=root", 200, root, "granted", "!could not push to")
		f.See(f.Nodes[0], "/-/activity?repository=other/app", 200, root, "could not push to", "!team/app")
		f.See(f.Nodes[0], "/-/activity?only=pulls", 200, root, "--audit-pulls")
		f.See(f.Nodes[0], "/-/activity?only=%3Cb%3E", 400, root, "!<b>")
		f.See(f.Nodes[0], "/-/activity?before=yesterday", 400, root)
		f.See(f.Nodes[0], "/-/activity?before=1969-01-01T00:00:00Z", 200, root, "No activity to show.")

		submit(f, f.Nodes[1], "/-/tag/set", root, "repository=team/app", "tag=1.0",
			"digest="+apitest.DigestOf(apitest.Image("", []byte("{}"))))
		f.User("olga", "owner:team/**")
		f.See(f.Nodes[0], "/-/activity", 200, logIn(f, f.Nodes[0], "olga"),
			`href="/-/activity"`, "<b>root</b> restored", "!pointed", "!other/", "!node-1")

		a := f.Do("GET", "/-/activity.csv?who=root", nil, "Cookie: "+root)
		rows, err := csv.NewReader(strings.NewReader(string(a.Content))).ReadAll()
		if err != nil || len(rows) < 4 || !strings.HasPrefix(a.Header.Get("Content-Type"), "text/csv") {
			t.Errorf("the CSV export has error %v, headers %v and rows %q, want text/csv with at least 4 rows",
				err, a.Header, rows)
		}
		f.Nodes[1].Down()
		f.See(f.Nodes[0], "/-/activity", 200, root, "are missing: node-1")
	})
}

func TestActivityNamesAttachmentsAndFiltersByDate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := securityFixture{apitest.WithPages(t, 1, apitest.Audits(t, false))}
		f.LogEpoch = time.Now().UnixMilli()
		first, second := f.push("app", "1"), f.push("app", "2")
		signature := "sha256-" + first.Encoded() + ".sig"
		f.PushArtifact("app", cosign.NewKey().SignWithTag(first))
		f.push("app", "sha256-"+second.Encoded()+".sig") // This is an ordinary image with the tag of a signature.
		f.addAdministrator()
		f.scan("app", first, "report")
		f.scan("app", second, "report")

		node := f.Nodes[0]
		root := logIn(f.Fixture, node, "root")
		submit(f.Fixture, node, "/-/tag/delete", root, "repository=app", "tag="+signature)
		time.Sleep(time.Second)

		f.See(node, "/-/activity", 200, root, "!<b>root</b> pushed", signature[:19]+"….sig", "!"+signature+"<",
			`!attached a signature to <a href="/app@`+second.String(),
			`attached a signature to <a href="/app@`+first.String(),
			`attached a scan report to <a href="/app@`+first.String(),
			`attached a scan report to <a href="/app@`+second.String())

		day := func(offset int) string { return time.Now().UTC().AddDate(0, 0, offset).Format(time.DateOnly) }
		f.See(node, "/-/activity?since="+day(0)+"&until="+day(0), 200, root, "attached", "&amp;until="+day(0))
		f.See(node, "/-/activity?since="+day(1), 200, root, "!attached")
		f.See(node, "/-/activity?until="+day(-1), 200, root, "!attached")
		f.See(node, "/-/activity?since=yesterday", 400, root)
	})
}

func TestAuditLogOmitsTheLookupsOfForms(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, apitest.Audits(t, false))
		n := f.Nodes[0]
		pushVersions(f, "team/app", "1")
		f.User("root", "admin:**")
		f.User("alice", "pull:other/**")
		root, alice := logIn(f, n, "root"), logIn(f, n, "alice")
		submit(f, n, "/-/access/grant", root, "subject=anonymous", "right=pull", "pattern=base/**")

		for _, tc := range []struct {
			visitor, path, fields string
			status                int
			want                  string
		}{
			{root, "/-/repository/rename", "name=Invalid!", 400, ""},
			{root, "/-/repository/restore", "name=Invalid!", 400, ""},
			{root, "/-/trash/restore", "tags=none", 303, ""},
			{root, "/-/repository/rename", "name=base/app", 200, ""},
			{alice, "/-/repository/rename", "name=team/web", 403, client.RenameRepository.Path},
			{root, "/-/repository/rename", "name=team/web", 303, client.RenameRepository.Path},
			{root, "/-/webhook/add", "name=ci url=https://a.test registry=a.test", 200, client.AddWebhook.Path},
		} {
			time.Sleep(time.Second) // The audit log is written in the background.
			before := len(n.AuditLines())

			fields := strings.Fields("repository=team/app " + tc.fields)
			if got := submit(f, n, tc.path, tc.visitor, fields...).StatusCode; got != tc.status {
				t.Fatalf("%s with %s has status %d, want %d", tc.path, tc.fields, got, tc.status)
			}
			time.Sleep(time.Second)

			var actions []string
			for _, line := range n.AuditLines()[before:] {
				actions = append(actions, strings.TrimPrefix(line.Action, "POST "+client.Prefix))
			}
			if got := strings.Join(actions, ", "); got != tc.want {
				t.Errorf("%s with %s is audited as %q, want %q", tc.path, tc.fields, got, tc.want)
			}
		}
	})
}
