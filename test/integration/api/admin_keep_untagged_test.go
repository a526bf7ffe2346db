package api

import (
	"fmt"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func TestOwnersOnlyLengthenAnImposedKeepUntagged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		f.User("nina", "owner:payments/web/**")

		for _, step := range []struct {
			user, pattern, period string
			status                int
			text                  string
		}{
			{"nina", "payments/web/**", "1h", 200, ""},
			{"olga", "payments/**", "60d", 200, ""},
			{"olga", "payments/tmp", "2d", 200, ""},
			{"nina", "payments/web/**", "59d", 403, "at least 60d"},
			{"nina", "payments/web/**", "forever", 200, ""},
			{"root", "payments/api", "forever", 200, ""},
			{"olga", "payments/api", "9999d", 403, "set to forever"},
			{"root", "payments/api", "90d", 200, ""},
			{"olga", "payments/api", "60d", 403, "at least 90d"},
			{"olga", "payments/api", "soon", 400, "want forever"},
		} {
			policy := client.Policy{Pattern: step.pattern, KeepUntagged: step.period}
			expectCall(f, step.user, "/policy/set", policy, step.status, step.text)
		}

		rename := client.RepositoryRequest{Repository: "payments/api", To: "payments/tmp"}
		path := client.RenameRepository.Path + "?repository=" + rename.Repository
		expectCall(f, "olga", path, rename, 403, "loosen the keep-untagged rule")
		expectCall(f, "root", path, rename, 200, `"untagged_limit":"14d"`)
	})
}

func TestShorterKeepUntaggedPreviewsWhatWillGo(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		push := func(tag string) harness.Image {
			img := harness.NewImage("ci/app", tag, 100)
			c.Must(x.Push(img))
			return img
		}

		overdue, inUse, pinned := push("old"), push("old"), push("old")
		push("old")
		c.Must(client.SetInUse.Run(t.Context(), x.Control(),
			client.InUseRequest{Name: "prod", Images: []string{"ci/app@" + inUse.Digest.String()}}))
		c.Must(x.Control().PushManifest(t.Context(), "ci/app",
			model.ManifestPush{MediaType: oci.TypeOCIManifest, Digest: pinned.Digest, Body: pinned.Manifest, Keep: true}))

		for range 3 {
			harness.SkipHour(c)
		}
		recent := push("new")
		push("new")
		push("deleted")
		_, _, err := x.Want(202, "DELETE", "/v2/ci/app/manifests/deleted", nil)
		c.Must(err)

		change := func(policy client.Policy, remove bool, wantOverdue, wantLater int) client.UntaggedLoss {
			t.Helper()

			effect, err := client.TestPolicy.Do(t.Context(), x.Control(), client.PolicyTest{Policy: policy, Remove: remove})
			c.Must(err)

			loss := effect.Untagged
			if loss.Overdue != wantOverdue || loss.Later != wantLater || effect.NeedsConfirmation() != (loss.Total() > 0) {
				t.Errorf("the preview of %s = %+v, want %d overdue and %d later images, and a question if there are any",
					policy.Describe(), effect, wantOverdue, wantLater)
			}
			if !remove {
				c.Must(client.SetPolicy.Run(t.Context(), x.Control(), policy))
			}
			return loss
		}

		change(client.Policy{Pattern: "ci/**", KeepUntagged: "2h"}, false, 0, 2)
		change(client.Policy{Pattern: "ci/**", KeepUntagged: "1h"}, false, 0, 0) // The undo period is longer.

		loss := change(client.Policy{Pattern: "**", Undo: "2h"}, false, 1, 1)
		want := []client.ExpiringImage{
			{Repository: "ci/app", Digest: overdue.Digest.String(), FormerTag: "old", Overdue: true},
			{Repository: "ci/app", Digest: recent.Digest.String(), FormerTag: "new"},
		}
		if fmt.Sprint(loss.Examples) != fmt.Sprint(want) {
			t.Errorf("the examples = %+v, want %+v", loss.Examples, want)
		}

		change(client.Policy{Pattern: "ci/app", KeepUntagged: "forever"}, false, 0, 0)
		change(client.Policy{Pattern: "ci/app"}, true, 1, 1)
		change(client.Policy{Pattern: "ci/app", Unset: []string{"keep-untagged"}}, false, 1, 1)
	})
}

func TestPagesEditAndExplainKeepUntagged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.PushArtifact("pay/app", apitest.Runnable("latest"))
		f.PushArtifact("pay/app", apitest.Runnable("latest"))
		f.User("root", "admin:**")
		root := logIn(f, n, "root")

		const settings, preview = "/pay/app?tab=settings", "/-/policy?pattern=pay/**&preview=yes"
		f.See(n, settings, 200, root, "stay until someone deletes them", "restored for 14 days")
		f.See(n, preview+"&keep-last=5", 200, root, "stay forever")
		f.See(n, preview+"&keep-last=5&keep-untagged=30d", 200, root,
			"!stay forever", "One untagged image would be removed", ">latest<", "button danger")

		save := func(fields ...string) apitest.Answer {
			return submit(f, n, "/-/policy", root, append(fields, "to=/-/policies")...)
		}
		follow(f, save("pattern=pay/**", "keep-last=5"), root, "stay forever")
		follow(f, save("pattern=pay/**", "keep-untagged=30d"), root, "keep-untagged 30d")
		f.See(n, settings, 200, root, "removed after 30 days")

		follow(f, save("pattern=tmp/**", "keep-untagged=20d"), root, "keep-untagged 20d")
		const warning = "tmp/app keeps untagged images for only 20d"
		f.Seen(submit(f, n, "/-/repository/rename", root, "repository=pay/app", "name=tmp/app"), 200, warning)

		f.Propose(fsm.DeleteRepository{Repo: "pay/app"})
		f.Seen(submit(f, n, "/-/repository/restore", root, "repository=pay/app", "name=tmp/app"), 200, warning)
	})
}
