package api

import (
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/pattern"
	"pier/test/kit/bubble"
)

func TestPaddingHidesNothingFromTheAuditLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		long := strings.Repeat("a", 120)

		grants := slices.Repeat([]client.Grant{{Right: "pull", Pattern: "pay/" + long}}, 300)
		grants = append(grants, client.Grant{Right: "owner", Pattern: "pay/**"})
		f.post(413, "alice", client.AddRobot.Path, client.RobotRequest{Name: "pay-ci", Grants: grants})
		f.wantVisible("root", client.ListAccess.Path, "alice", "pay-ci")

		// A very large policy can still be removed, and its audit record shows that the list of rules was truncated.
		tags := slices.Repeat(pattern.NewTagList(long), 100)
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "pay/**", Immutable: tags, KeepTags: tags, SignedTags: tags}})
		f.post(200, "root", client.RemovePolicy.Path, client.PolicyKey{Pattern: "pay/**"})
		f.wantVisible("root", client.ReadAudit.Path+"?only=changes", "…")
	})
}
