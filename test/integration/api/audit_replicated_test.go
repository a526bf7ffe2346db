package api

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

const someGrant = `{"subject":"root","right":"push","pattern":"b"}`

// postAs sends an admin request as a user, and expects a 200.
func postAs(f *apitest.Fixture, user, path, body string) {
	f.Helper()
	f.Want(f.Do("POST", client.Prefix+path, []byte(body), f.As(user)), 200, "")
}

// readAs waits for pending writes, and reads the audit log as a user.
func readAs(f *apitest.Fixture, user string) client.AuditPage {
	f.Helper()
	synctest.Wait()
	return apitest.Decode[client.AuditPage](f, f.Do("GET", "/api/v1/audit", nil, f.As(user)))
}

// recordingLog is a replicated log that records its commands.
type recordingLog struct {
	*apitest.Log
	commands chan fsm.Command
}

func (l recordingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	l.commands <- cmd
	return l.Log.Propose(ctx, cmd)
}

func TestChangeAndAuditRecordShareOneLogEntry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.User("root")
		log := recordingLog{Log: f.Nodes[0].Log, commands: make(chan fsm.Command, 10)}
		f.Nodes[0].UseLog(log)

		postAs(f, "root", "/access/grant", someGrant)
		lines := readAs(f, "root").Lines
		if len(log.commands) != 1 || len(lines) != 1 || !lines[0].Replicated {
			t.Errorf("got %d Raft entries and the audit lines %+v, want one entry with its line", len(log.commands), lines)
		}

		f.Do("POST", "/api/v1/access/revoke", []byte(strings.Replace(someGrant, "push", "pull", 1)), f.As("root"))
		lines = readAs(f, "root").Lines
		if len(lines) != 2 || lines[1].Replicated || lines[1].Status < 400 {
			t.Errorf("after a refused command, the lines are %+v, want a second, unreplicated error line", lines)
		}
	})
}

func TestOwnersSeeOnlyTheirNamespace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, apitest.Audits(t, false))
		f.User("root")
		f.User("alice", "owner:pay/**")

		for _, repo := range []string{"pay/leaves", "secret/enters", "pay-secret/app"} {
			path := "/v2/" + repo + "/manifests/1"
			f.Want(f.DoOn(f.Nodes[1], "PUT", path, apitest.EmptyIndex(), f.As("root"),
				"Content-Type: "+oci.TypeOCIIndex), 201, "")
		}
		postAs(f, "root", "/repository/rename?repository=pay/leaves", `{"repository":"pay/leaves","to":"secret/left"}`)
		postAs(f, "root", "/repository/rename?repository=secret/enters", `{"repository":"secret/enters","to":"pay/came"}`)
		postAs(f, "root", "/access/robot/add", `{"name":"secret-ci"}`)
		postAs(f, "alice", "/access/robot/add", `{"name":"pay-ci"}`)
		postAs(f, "root", "/access/grant", `{"subject":"alice","right":"pull","pattern":"pay/granted"}`)
		postAs(f, "alice", "/policy/set", `{"pattern":"pay/ruled","undo":"30d"}`)
		synctest.Wait()

		body := string(f.Want(f.Do("GET", "/api/v1/audit", nil, f.As("alice")), 200, "").Content)
		for text, want := range map[string]bool{
			"pay/leaves": true, "pay/came": true, "pay-ci": true, "pay/granted": true, "pay/ruled": true,
			"secret": false, "127.0.0.1": false,
		} {
			if strings.Contains(body, text) != want {
				t.Errorf("the owner sees %q = %v, want %v; audit log: %s", text, !want, want, body)
			}
		}

		guess := f.Do("GET", "/api/v1/audit?repository=secret/enters", nil, f.As("alice"))
		if lines := apitest.Decode[client.AuditPage](f, guess).Lines; len(lines) > 0 {
			t.Errorf("alice's audit query for a repository outside her namespace returned %+v, want no lines", lines)
		}
		f.Want(f.Do("GET", "/api/v1/audit?namespace=pay,secret", nil, f.As("alice")), 403, apierr.Denied)
	})
}

// An owner who floods the audit log can't displace the record of a purge. Only that namespace's owners and the
// administrators see the resulting gap.
func TestOwnerCannotEvictAPurgeRecordByFlooding(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		f.User("alice", "owner:pay/**")
		f.User("bob", "owner:retail/**")

		index := apitest.EmptyIndex()
		f.Want(f.Do("PUT", "/v2/pay/a/manifests/1", index, f.As("alice"), "Content-Type: "+oci.TypeOCIIndex), 201, "")
		postAs(f, "alice", "/images/purge?repository=pay/a", `{"repository":"pay/a","digest":"`+apitest.DigestOf(index)+`"}`)

		grant := `{"right":"pull","pattern":"pay/` + strings.Repeat("x", 240) + `"}`
		grants := strings.Repeat(grant+",", 99) + grant
		for range 90 {
			postAs(f, "alice", "/access/robot/add", `{"name":"pay-ci","grants":[`+grants+`]}`)
			f.Propose(fsm.DeletePrincipal{Name: "pay-ci"})
		}

		isPurge := func(line client.AuditLine) bool { return strings.HasSuffix(line.Action, "/purge") }
		for user, concerned := range map[string]bool{"root": true, "alice": true, "bob": false} {
			page := readAs(f, user)
			if slices.ContainsFunc(page.Lines, isPurge) != concerned || (len(page.Gaps) == 1) != concerned {
				t.Errorf("%s sees %d lines and the gaps %v, want the purge and one gap to be visible: %v",
					user, len(page.Lines), page.Gaps, concerned)
			}
		}
	})
}
