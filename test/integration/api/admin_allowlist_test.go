package api

import (
	"fmt"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// allowlistEntry returns an allowlist entry for a vulnerability ID.
func allowlistEntry(id, pattern, expires string) client.AllowlistEntry {
	key := client.AllowlistKey{ID: id, Pattern: pattern}
	return client.AllowlistEntry{AllowlistKey: key, Reason: "unused", Expires: expires}
}

func TestOwnersManageTheirAllowlist(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		add, remove := client.AddAllowlistEntry.Path, client.RemoveAllowlistEntry.Path
		wantEntries := func(want int) {
			t.Helper()
			if rules, err := f.Nodes[0].State.ScanRules("pay/app"); err != nil || len(rules.Allowlist) != want {
				t.Fatalf("the allowlist of pay/app has %d entries, want %d (error: %v)", len(rules.Allowlist), want, err)
			}
		}

		f.post(200, "root", add, allowlistEntry("CVE-1", "pay/**", "1d"))
		f.post(200, "alice", add, allowlistEntry("CVE-1", "pay/**", "1d"))
		f.post(200, "bob", add, allowlistEntry("CVE-2", "shop/**", "1d"))
		f.post(403, "alice", add, allowlistEntry("CVE-1", "**", "1d"))
		f.post(400, "alice", add, allowlistEntry("CVE-*", "pay/**", "1d"))
		f.post(400, "alice", add, allowlistEntry("CVE-1", "pay/*", "1d"))
		f.post(400, "alice", add, allowlistEntry("CVE-1", "pay/**", "1999-01-01"))
		f.wantVisible("alice", client.ListAllowlist.Path, `"by":"root"`, "CVE-2")
		wantEntries(2)

		f.post(200, "alice", remove, client.AllowlistKey{ID: "cve-1", Pattern: "pay/**"})
		f.post(404, "alice", remove, client.AllowlistKey{ID: "cve-1", Pattern: "pay/**"})
		wantEntries(1)

		entry := fsm.AllowlistEntry{Pattern: "pay/app", Namespace: "pay", Expires: time.Now().Add(time.Minute)}
		for i := range fsm.MaxAllowlistEntries {
			entry.ID = fmt.Sprint("GO-", i)
			f.Propose(fsm.PutAllowlistEntry{Entry: entry, Team: "pay"})
		}
		f.post(400, "alice", add, allowlistEntry("CVE-3", "pay/app", "1d"))
		f.post(200, "alice", add, allowlistEntry("GO-1", "pay/app", "1d"))

		f.LogEpoch = entry.Expires.UnixMilli()
		f.post(200, "alice", add, allowlistEntry("CVE-3", "pay/app", "1d"))
		wantEntries(3)
	})
}

func TestOwnersOnlyTightenScanRules(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		set := client.SetPolicy.Path
		gate := func(pattern, failOn string) client.Policy {
			return client.Policy{Pattern: pattern, ScannedTags: []string{"v*"}, FailOn: failOn}
		}
		wantAge := func(want time.Duration) {
			t.Helper()
			if rules, err := f.Nodes[0].State.ScanRules("pay/app"); err != nil || rules.MaxAge != want {
				t.Fatalf("maximum scan age of pay/app = %v, want %v (error: %v)", rules.MaxAge, want, err)
			}
		}

		f.post(403, "alice", set, client.Policy{Pattern: "pay/**", MaxScanAge: "8d"})
		f.post(200, "root", set, client.Policy{Pattern: "**", MaxScanAge: "30d"})
		f.post(200, "alice", set, client.Policy{Pattern: "pay/**", MaxScanAge: "8d"})
		wantAge(8 * 24 * time.Hour)
		f.post(200, "root", client.RemovePolicy.Path, client.PolicyKey{Pattern: "**"})
		wantAge(7 * 24 * time.Hour)

		f.post(400, "root", set, gate("**", "severe"))
		f.post(400, "root", set, client.Policy{Pattern: "**", Fixable: true})
		f.post(200, "root", set, gate("**", "critical"))
		f.post(200, "root", set, gate("pay/app", "high"))
		f.post(200, "alice", set, gate("pay/**", "low"))
		f.PushArtifact("pay/app", apitest.Runnable("1"), f.As("alice"))

		gates, err := f.Nodes[0].State.ScanGates("pay/app")
		if err != nil || len(gates) != 3 || gates[0].FailOn != "high" || gates[1].Namespace != "pay" {
			t.Fatalf("scan gates of pay/app = %+v, %v, want the gate for high, the owner's gate and the broadest one",
				gates, err)
		}

		rename := client.RepositoryRequest{Repository: "pay/app", To: "pay/web"}
		f.post(403, "alice", client.RenameRepository.Path+"?repository=pay/app", rename)
		f.post(200, "root", set, gate("pay/web", "medium"))
		f.post(200, "alice", client.RenameRepository.Path+"?repository=pay/app", rename)
	})
}
