package promises

import (
	"encoding/json"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// changingCalls has the path and the body of each admin call that changes something, in an order in which they succeed.
// All secrets contain the word tangerine.
var changingCalls = []string{
	`/access/user/add {"name":"alice","password":"a tangerine tree"}`,
	`/access/change {"name":"alice","password":"a tangerine dream"}`,
	`/access/group/add {"group":"dev","members":["alice"]}`,
	`/access/group/remove {"group":"dev","members":["alice"]}`,
	`/access/grant {"subject":"alice","right":"pull","pattern":"**"}`,
	`/access/revoke {"subject":"alice","right":"pull","pattern":"**"}`,
	`/access/limits/set {"public":true}`,
	`/namespace/add {"name":"pay","owner":"alice","quota":"1GiB"}`,
	`/namespace/remove {"name":"pay"}`,
	`/access/robot/add {"name":"ci"}`,
	`/access/robot/rotate {"name":"ci"}`,
	`/access/trust/add {"rule":{"name":"ci","robot":"ci","issuer":"https://ci.lan","audience":"a","claims":["sub=x"]}}`,
	`/access/trust/remove {"name":"ci"}`,
	`/access/remove {"name":"ci"}`,
	`/access/provider/add {"provider":{"name":"corp","ldap":{"urls":["ldaps://x"],"base":"dc=x","groups":{}}}}`,
	`/access/provider/remove {"name":"corp"}`,
	`/account/token/add {"name":"a"}`,
	`/account/token/revoke {"name":"a"}`,
	`/account/token/add {"name":"b"}`,
	`/access/token/revoke {"user":"root","name":"b"}`,
	`/account/password {"current":"root's tangerine","new":"root's tangerine"}`,
	`/access/disable {}`,
	`/access/enable {}`,

	`/allowlist/add {"id":"CVE-1","pattern":"**","reason":"unused","expires":"1d"}`,
	`/allowlist/remove {"id":"CVE-1","pattern":"**"}`,
	`/signer/add {"name":"a","keys":[KEY]}`,
	`/signer/set {"name":"a","keys":[KEY]}`,
	`/signer/remove {"name":"a"}`,
	`/policy/set {"pattern":"**","undo":"7d"}`,
	`/policies/edit {"edits":[{"pattern":"**","undo":"8d"}]}`,
	`/policy/run {}`,
	`/policy/remove {"pattern":"**"}`,
	`/in-use/set {"name":"prod","images":["team/app:1"]}`,
	`/in-use/remove {"name":"prod"}`,
	`/upstream/add {"name":"hub.lan","settings":{"offline":"true"}}`,
	`/upstream/set {"name":"hub.lan","settings":{"offline":"true"}}`,
	`/upstream/remove {"name":"hub.lan"}`,
	`/webhook/add {"name":"a","url":"https://hooks.lan/tangerine","registry":"registry.lan"}`,
	`/webhook/set {"name":"a","url":"https://hooks.lan/tangerines"}`,
	`/webhook/pause {"name":"a"}`,
	`/webhook/resume {"name":"a"}`,
	`/webhook/replay {"name":"a","since":"1h"}`,
	`/webhook/remove {"name":"a"}`,

	`/backup/hold {"hours":0}`,
	`/backup/finish {}`,
	`/compaction/now {}`,
	`/scrub/now {}`,
	`/cluster/invite {}`,
	`/cluster/invite/revoke {"name":"INVITE"}`,
	`/cluster/set {"replicas":2}`,
	`/cluster/finalize {}`,
	`/cluster/transfer {}`,
	`/cluster/secret/rotate {}`,
	`/cluster/secret/drop {}`,

	`/tag/set {"repository":"team/app","digest":"DIGEST","tags":["2"]}`,
	`/images/delete {"repository":"team/app","tags":[{"tag":"2"}]}`,
	`/tags/restore {"repository":"team/app","tags":[{"tag":"2","digest":"DIGEST"}]}`,
	`/repository/set {"repository":"team/app","description":"The shop"}`,
	`/repository/delete {"repository":"team/app"}`,
	`/repository/restore {"repository":"team/app"}`,
	`/repository/rename {"repository":"team/app","to":"team/new"}`,
	`/images/purge {"repository":"team/new","digest":"DIGEST"}`,
	`/collection/now {}`,

	`/cluster/drain {"node":"NODE","force":true}`,
	`/cluster/remove {"node":"NODE","force":true}`,
	`/cluster/leave {"force":true}`,
}

// callsWithoutRow lists the POST endpoints of the admin API that are deliberately missing from changingCalls, and whose
// audit records therefore aren't tested here.
var callsWithoutRow = []string{
	// These change nothing in the cluster.
	"/access/provider/check", "/access/provider/plan", "/upstream/readers",
	"/access/provider/test", "/access/trust/test", "/cluster/join", "/cluster/serve-stale", "/in-use/test",
	"/policy/test", "/policies/test", "/upstream/check", "/upstream/plan", "/upstream/test", "/webhook/test",
	// A logout is recorded in the log of its node, as a login is.
	"/logout",
	// These succeed only with a working upstream or certificate authority.
	"/acme/renew", "/upstream/accept", "/upstream/sync", "/upstream/unblock",
	// These need an S3 server; see the files bucket_*.go.
	"/bucket/pause", "/bucket/plan", "/bucket/remove", "/bucket/resume", "/bucket/set", "/bucket/sync",
}

func TestAuditTestListsEveryPostEndpoint(t *testing.T) {
	data, err := os.ReadFile("../../../api/admin/openapi.json")
	if err != nil {
		t.Fatal(err)
	}

	var document struct{ Paths map[string]map[string]any }
	if err := json.Unmarshal(data, &document); err != nil {
		t.Fatal(err)
	}

	for path, methods := range document.Paths {
		hasRow := slices.ContainsFunc(changingCalls, func(row string) bool { return strings.HasPrefix(row, path+" ") })
		if methods["post"] != nil && !hasRow && !slices.Contains(callsWithoutRow, path) {
			t.Errorf("the endpoint POST %s is in neither changingCalls nor callsWithoutRow, want it listed in one of them", path)
		}
	}
}

// Each admin call that changes something is sent to a cache node. It must leave exactly one audit record, without
// secrets, in the state of another node. The purge call must do so even though all disks are full.
func TestEveryChangeLeavesAReplicatedRecord(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "", "", "--capacity=0")
		witness := c.Nodes[0]
		cache := c.Nodes[2]

		img := harness.NewImage("team/app", "1", 100)
		c.Must(cache.PushPatiently(img))
		c.Must(client.AddUser.Run(t.Context(), cache.Control(),
			client.UserRequest{Name: "root", Password: "root's tangerine"}))

		key, err := json.Marshal(cosign.NewKey().Public())
		c.Must(err)
		values := strings.NewReplacer("KEY", string(key), "DIGEST", string(img.Digest), "NODE", c.Nodes[1].Name)

		calls := map[string]int{"/access/user/add": 1}
		for _, row := range changingCalls {
			path, body, _ := strings.Cut(values.Replace(row), " ")
			if err := makeChange(c, cache, path, body); err != nil {
				t.Errorf("the admin call %s failed: %v", path, err)
				continue
			}

			time.Sleep(time.Second)
			calls[path]++
			if n := countRecords(c, witness, `"POST `+client.Prefix+path+`"`); n != calls[path] {
				t.Errorf("%s was called %d times and has %d audit records, want one record per call", path, calls[path], n)
			}
		}

		if countRecords(c, witness, "tangerine") > 0 {
			t.Error("an audit record contains a secret")
		}

		cache.Stop()
		c.Nodes[1].Kill()
	})
}

// makeChange makes a call from changingCalls as root, after any preparation that the call needs.
func makeChange(c *harness.Cluster, x *harness.Node, path, body string) error {
	ctx := c.T.Context()

	switch path {
	case client.EnableAccess.Path, client.LeaveCluster.Path:
		call := client.Call[json.RawMessage, client.None]{Path: path}
		return call.Run(ctx, x.Control(), json.RawMessage(body))
	case client.RevokeInvite.Path:
		invites, err := client.ListInvites.Do(ctx, x.Control(), client.None{})
		c.Must(err)
		body = strings.Replace(body, "INVITE", invites[0].ID, 1)
	case client.DropSecret.Path:
		time.Sleep(30 * time.Second) // All nodes switch to the new secret.
	case client.Purge.Path:
		for _, node := range c.Nodes {
			node.Disk.Fill(0)
			defer node.Disk.Free()
		}
	}

	var named struct{ Repository string }
	c.Must(json.Unmarshal([]byte(body), &named))

	root := x.As(ociclient.Basic("root", "root's tangerine"))
	_, _, err := root.Want(200, "POST", client.Prefix+path+"?repository="+url.QueryEscape(named.Repository), []byte(body))
	return err
}

// countRecords returns how often a text occurs in a node's audit records.
func countRecords(c *harness.Cluster, x *harness.Node, text string) int {
	count := 0
	_, err := x.State().ScanAuditRecords(fsm.Scan{}, func(_ uint64, record fsm.AuditRecord) bool {
		count += strings.Count(string(record.Body), text)
		return true
	})
	c.Must(err)
	return count
}
