package api

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// pushVersions pushes a different image for each tag.
func pushVersions(f *apitest.Fixture, repo string, tags ...string) map[string]string {
	digests := map[string]string{}
	for _, tag := range tags {
		d, _ := f.PushImage(f.Nodes[0], repo, tag, `,"annotations":{"tag":"`+tag+`"}`)
		digests[tag] = d.String()
	}
	return digests
}

// follow follows the redirect after a form submission, as a browser does, and checks the texts on the next page.
func follow(f *apitest.Fixture, a apitest.Answer, session string, texts ...string) {
	f.Helper()
	if a.StatusCode != 303 || len(a.Cookies()) != 1 {
		f.Fatalf("the form returned status %d and cookies %v, want 303 and one notice cookie: %s",
			a.StatusCode, a.Cookies(), a.Content)
	}
	notice := a.Cookies()[0].Name + "=" + a.Cookies()[0].Value
	page := f.See(f.Nodes[0], a.Header.Get("Location"), 200, strings.TrimPrefix(session+"; "+notice, "; "), texts...)
	if c := page.Cookies(); len(c) != 1 || c[0].MaxAge >= 0 {
		f.Errorf("cookies after showing the notice = %v, want one that deletes the notice", c)
	}
}

func TestRepositoryPageSortsAndPaginatesTags(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		pushVersions(f, "app", "1.10", "main", "1.9", "2.0", "2.0-rc.1")
		f.PushConfigured("app", "big", imageConfig, "{}", strings.Repeat("x", 5000))

		order := func(path string) string {
			var out []string
			page := string(f.See(f.Nodes[0], path, 200, "").Content)
			for _, m := range regexp.MustCompile(`"><b>([^<]+)</b></a>`).FindAllStringSubmatch(page, -1) {
				out = append(out, m[1])
			}
			return strings.Join(out, " ")
		}

		for query, want := range map[string]string{
			"sort=version": "2.0 2.0-rc.1 1.10 1.9 big main", "sort=name": "1.10 1.9 2.0 2.0-rc.1 big main",
			"sort=version&filter=1.": "1.10 1.9", "sort=size": "big ", "sort=nonsense": "big 2.0-rc.1 2.0 1.9 main 1.10",
		} {
			if got := order("/app?" + query); got != want && (query != "sort=size" || !strings.HasPrefix(got, want)) {
				t.Errorf("the tags listed for ?%s = %q, want %q", query, got, want)
			}
		}

		for i := range 52 {
			pushVersions(f, "long", fmt.Sprint("1.", i))
		}
		f.See(f.Nodes[0], "/long?sort=version", 200, "", "<b>1.2</b>", "!<b>1.1</b>", "from=50")
		f.See(f.Nodes[0], "/long?sort=name", 200, "", "<b>1.7</b>", "!<b>1.8</b>", "last=1.7")

		if got := order("/long?sort=name&last=1.7"); got != "1.8 1.9" {
			t.Errorf("the second page by name has %q, want 1.8 and 1.9", got)
		}
		if got := order("/long?sort=version&from=50"); got != "1.1 1.0" {
			t.Errorf("the second page by version has %q, want 1.1 and 1.0", got)
		}
	})
}

func TestRiskyRenameNeedsConfirmation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		pushVersions(f, "team/app", "1", "2")
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "ci/**", KeepLast: 1}})
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "prod/**", Signers: []string{"release"}}})
		f.User("root", "admin:**")
		root := logIn(f, n, "root")

		const path, app = "/-/repository/rename", "repository=team/app"
		f.Seen(submit(f, n, path, root, app, "name=prod/app"), 200, "could delete or block", "release")
		f.Seen(submit(f, n, path, root, app, "name=ci/app"), 200, "keep-last", `name="confirmed"`)
		follow(f, submit(f, n, path, root, app, "name=ci/app", "confirmed=yes"), root, "Renamed team/app to ci/app.")
	})
}

func TestFormsAskBeforeTheyPublishARepository(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		pushVersions(f, "team/app", "1")
		f.User("root", "admin:**")
		root := logIn(f, n, "root")
		submit(f, n, "/-/access/grant", root, "subject=anonymous", "right=pull", "pattern=base/**")

		const rename, restore = "/-/repository/rename", "/-/repository/restore"
		const app, public = "repository=team/app", "become public"

		f.Seen(submit(f, n, rename, root, app, "name=base/app"), 200, public, `name="confirmed"`)
		follow(f, submit(f, n, rename, root, app, "name=base/app", "confirmed=yes"), root, public)
		follow(f, submit(f, n, rename, root, "repository=base/app", "name=team/app"), root, "!become")

		submit(f, n, "/-/repository/delete", root, app)
		f.Seen(submit(f, n, restore, root, app, "name=base/old"), 200, public, `action="`+restore)
		follow(f, submit(f, n, restore, root, app, "name=base/old", "confirmed=yes"), root, "Restored base/old", public)
	})
}

func TestRenameNamesOnlyTheGrantsThatAnOwnerMaySee(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		pushVersions(f, "team/app", "1")
		f.User("root", "admin:**")
		f.User("alice", "owner:team/**")
		f.User("auditor", "pull:*/web")
		// Leaving bob out would reveal that a hidden grant has let him read the old name.
		f.User("bob", "pull:team/web", "pull:*/app")
		alice := logIn(f, n, "alice")

		follow(f, submit(f, n, "/-/repository/rename", alice, "repository=team/app", "name=team/web"), alice,
			"readable for bob.", "accounts whose grants you can", "!auditor")
	})
}

func TestRepositoryFormsRollBackDeleteAndRename(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d := pushVersions(f, "team/app", "1", "2", "3")
		f.Propose(fsm.RestoreManifest{Repo: "team/app", Digest: digest.Digest(d["2"]), Tags: []oci.Tag{"latest"}})
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/app", Immutable: pattern.NewTagList("v*")}})
		f.User("root", "admin:**")
		f.User("alice", "push:team/**", "delete:team/**")
		f.User("bob", "pull:team/**")
		alice, bob := logIn(f, n, "alice"), logIn(f, n, "bob")
		const app = "repository=team/app"
		f.See(n, "/team/app", 200, bob, "!checkbox")
		f.See(n, "/team/app?tab=settings", 200, bob, "!Rename", "!Delete repository")
		f.See(n, "/team/app", 200, alice, `value="`+d["1"])
		f.See(n, "/team/app?tab=settings", 200, alice, "Rename", "Delete repository")
		f.See(n, "/team/app", 200, bob+"; notice=W3siVGV4dCI6ImNhbGwgbWUifV0", "!call me")

		follow(f, submit(f, n, "/-/tag/set", alice, app, "tag=latest", "digest="+d["1"], "replace=yes", "to=/team/app"),
			alice, "Rolled back team/app:latest to "+d["1"][7:19], "Roll back team/app:latest to 2?")

		selected := "/-/tags/delete?" + app + "&image=" + d["1"] + "&image=" + d["2"]
		f.See(n, selected, 403, bob)
		f.See(n, "/-/tags/delete?form=selection&form-page=/team/app&"+app, 400, alice,
			"Select at least one tag", "Delete selected", "!danger")
		images := d["1"] + ",1,latest " + d["2"] + ",2 "
		f.See(n, selected, 200, alice, "Delete 3 tags?", `value="`+images+`"`)
		f.Seen(submit(f, n, "/-/tags/delete", bob, app, "images="+images), 403)
		submit(f, n, "/-/tag/set", alice, app, "tag=latest", "digest="+d["3"], "replace=yes")
		follow(f, submit(f, n, "/-/tags/delete", alice, app, "images="+images, "to=/team/app"), alice,
			"Deleted 2 of 3 tags", "were skipped")
		f.See(n, "/team/app:2", 404, alice)
		f.See(n, "/team/app:latest", 200, alice)

		f.Seen(submit(f, n, "/-/repository/rename", bob, app, "name=team/web"), 403)
		f.Seen(submit(f, n, "/-/repository/rename", alice, app, "name=other/web"), 403)
		follow(f, submit(f, n, "/-/repository/rename", alice, app, "name=team/web"), alice,
			"Renamed team/app to team/web.", "no longer apply: immutable v*", "/team/web:3")
		f.Seen(submit(f, n, "/-/repository/delete", bob, "repository=team/web"), 403)
		follow(f, submit(f, n, "/-/repository/delete", alice, "repository=team/web", "to=/team/web"), alice,
			"Deleted team/web.")
		f.See(n, "/team/web", 404, alice)
	})
}

func TestPurgeAndEmptyTrashFormsNeedTheAdminPermission(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d := pushVersions(f, "team/app", "1", "2", "3")
		pushVersions(f, "other", "1")
		f.Propose(fsm.DeleteTags{Repo: "team/app", Tags: []fsm.TagAt{{Tag: "1"}}})
		f.Propose(fsm.DeleteRepository{Repo: "other"})
		f.User("root", "admin:**")
		f.User("owner", "admin:team/**")
		f.User("alice", "push:team/**", "delete:team/**")
		root, owner, alice := logIn(f, n, "root"), logIn(f, n, "owner"), logIn(f, n, "alice")
		const app = "repository=team/app"
		f.See(n, "/team/app:2", 200, alice, "!Purge")
		f.See(n, "/team/app:2", 200, owner, "Purge")
		f.See(n, "/-/purge?"+app+"&image="+d["2"], 403, alice)
		f.See(n, "/-/purge?"+app, 404, owner)
		f.See(n, "/-/purge?"+app+"&image="+d["2"], 200, owner, "Permanently delete this image?", "<b>2</b>")
		f.Seen(submit(f, n, "/-/purge", alice, app, "digest="+d["2"]), 403)
		follow(f, submit(f, n, "/-/purge", owner, app, "digest="+d["2"], "to=/team/app"), owner,
			"Permanently deleted team/app@"+d["2"][7:19], "These layers were kept")
		f.See(n, "/team/app@"+d["2"], 404, owner)

		f.See(n, "/-/trash?pattern=team/app", 200, alice, "!Empty the trash", "!Purge")
		f.See(n, "/-/trash", 200, owner, "!Empty the trash", "Purge team/app 1")
		f.See(n, "/-/trash?pattern=team/**", 200, root, "!Empty the trash")
		f.See(n, "/-/trash?pattern=team/app", 200, owner, "trash of team/app?")
		f.Seen(submit(f, n, "/-/trash/empty", alice, app), 403)
		f.Seen(submit(f, n, "/-/trash/empty", owner, "repository="), 403)
		follow(f, submit(f, n, "/-/trash/empty", owner, app, "to=/-/trash"), owner,
			"Emptied the trash.", "The trash is empty.")
		f.See(n, "/team/app@"+d["1"], 404, owner)
		f.See(n, "/-/trash", 200, root, "whole repository", "trash of all repositories")
		follow(f, submit(f, n, "/-/trash/empty", root, "repository=", "to=/-/trash"), root, "The trash is empty.")
		f.See(n, "/team/app:3", 200, owner)
	})
}

func TestPagesShowNamespacesDescriptionsAndRawManifests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		const key = `"org.opencontainers.image.description"`
		d, body := f.PushImage(n, "team/app", "1", `,"annotations":{`+key+`:"The <b>shop"}`)
		f.PushConfigured("team/app/cache", "1", imageConfig, `{"config":{"Labels":{`+key+`:"A label"}}}`, "layer")
		for _, repo := range []string{"team/secret", "teams/app", "hidden/app"} {
			pushVersions(f, repo, "1")
		}
		f.See(n, "/team/app", 200, "", "The &lt;b&gt;shop", `href="/team/app/"`, `href="/team/"`)
		f.See(n, "/team/app/cache", 200, "", "A label", "!Repositories under")
		f.See(n, "/team/app/", 200, "", "1 repository", `href="/team/app/cache"`)
		f.See(n, "/team", 200, "", "3 repositories", "!teams")
		f.See(n, "/tea", 404, "")
		f.See(n, "/team/app@"+d.Encoded()[:12], 200, "", "/team/app@"+d.String()) // Pages show digests in this short form.
		raw := "/team/app@" + d.String() + "?manifest"
		f.See(n, "/team/app:1", 200, "", `href="`+raw+`"`)
		a := f.Do("GET", raw, nil)
		f.WantHeader(a, "Content-Type: application/json")
		if string(a.Content) != string(body) {
			t.Errorf("the raw manifest = %s, want %s", a.Content, body)
		}

		f.User("root", "admin:**")
		f.User("bob", "pull:team/app")
		bob := logIn(f, n, "bob")
		f.See(n, "/team", 200, bob, "1 repository", "!secret", "!cache")
		f.See(n, raw, 401, "")
		// Hidden and missing repositories must look alike.
		for _, path := range []string{"/hidden", "/hidden/", "/hidden/app", "/nothing"} {
			f.See(n, path, 403, bob)
			f.See(n, path, 401, "")
		}
	})
}

func TestPolicyPagesPreviewAndSaveChanges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		pushVersions(f, "team/app", "1.10", "1.8", "1.9")
		stored := fsm.Policy{Pattern: "team/**", Immutable: pattern.NewTagList("v*"), Quota: 1<<30 + 7}
		f.Propose(fsm.PutPolicy{Policy: stored})
		f.See(n, "/-/policies", 200, "", "v*", "pier policy set", "!Add policy", " of 1.0 GiB", "!usage: 0 B")
		f.User("root", "admin:**")
		f.User("alice", "push:team/**")
		root, alice := logIn(f, n, "root"), logIn(f, n, "alice")
		const edit = "/-/policy?pattern=team/**"
		const preview = edit + "&preview=yes&quota=1.0+GiB"
		for _, path := range []string{"/-/policies", edit, preview} {
			f.See(n, path, 403, alice)
		}
		f.See(n, "/-/policy?pattern=team/app", 200, root, "Other policies", "immutable</span> v*", "Quota usage")
		f.See(n, edit, 200, root, `value="v*"`, `value="1.0 GiB"`, "!Save")
		f.See(n, preview+"&immutable=v*", 200, root, "no changes to save", "!Save")
		f.See(n, preview+"&keep-last=1", 200, root, "2 of 3 tags would be deleted", "<b>1.10</b>", "!<b>1.9</b>",
			"1.10 would be deleted and the lower version 1.9 kept", "Rules that will no longer apply", `"hidden" name="immutable" value=""`,
			`!"hidden" name="quota"`)
		f.See(n, preview+"&keep-versions=1&immutable=v*", 200, root, "<b>1.9</b>", "!<b>1.10</b>",
			"!Rules that will no longer apply")
		for _, wrong := range []string{"&keep-last=0", "&keep-versions=x", "&undo=1s", "&keep-tags=["} {
			f.See(n, preview+wrong+"&form=rules&form-page="+edit, 400, root, `role="alert"`, `value="1.0 GiB"`, "!Save")
		}
		f.See(n, edit+"&preview=yes&quota=0", 400, root, "want a size above zero")
		f.See(n, "/team/app?tab=settings", 200, root, "No retention policy") // a preview changes nothing

		change := []string{"pattern=team/**", "keep-versions=2", "sparse-indexes=allowed", "immutable=", "to=/-/policies"}
		f.Seen(submit(f, n, "/-/policy", alice, change...), 403)
		follow(f, submit(f, n, "/-/policy", root, change...), root, "Saved the policy", "no longer apply: immutable v*")
		_, got, err := n.State.PoliciesOf("team/app")
		all, _ := n.State.Policies()
		if err != nil || got.KeepVersions != 2 || !got.SparseIndexes || len(got.Immutable) > 0 || all[0].Quota != 1<<30+7 {
			t.Errorf("the policies = %+v, %v, want keep-versions 2, sparse indexes, no immutable tags and the old quota",
				all, err)
		}
		f.See(n, "/team/app?tab=settings", 200, alice, "the 2 highest versions", "may lack some", "!Edit the policy")
		follow(f, submit(f, n, "/-/policy", root, "pattern=team/**", "keep-versions=", "sparse-indexes=", "quota=",
			"to=/-/policies"), root, "No policies yet")
	})
}

// brokenCluster is a fake cluster that reports whatever status the test gives it.
type brokenCluster struct {
	apitest.NoCluster
	nodes *[]client.NodeStatus
}

func (c brokenCluster) Status(context.Context) (client.Status, error) {
	return client.Status{Quorum: true, TakesPushes: !(*c.nodes)[2].DiskFull, Nodes: *c.nodes}, nil
}

func TestClusterProblemIsShownOnEveryPage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := []client.NodeStatus{
			{Name: "alder", State: "alive"}, {Name: "birch", State: "alive"}, {Name: "cedar", State: "alive"},
		}

		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		n.Cluster = brokenCluster{nodes: &nodes}
		n.Renew()

		pushVersions(f, "team/app", "1")
		f.User("root", "admin:**")
		f.User("bob", "pull:team/**")
		root, bob := logIn(f, n, "root"), logIn(f, n, "bob")
		f.See(n, "/", 200, root, "!banner")

		nodes[1].State = "dead"
		time.Sleep(time.Minute)
		for _, path := range []string{"/", "/team", "/team/app", "/team/app:1", "/-/trash", "/-/access", "/-/policies"} {
			f.See(n, path, 200, root, "needs attention", "Unreachable nodes: birch.")
		}
		f.See(n, "/", 200, bob, "!banner")

		nodes[2].DiskFull = true
		time.Sleep(time.Minute)
		f.See(n, "/", 200, bob, "Pushes have stopped", "!birch", "!cedar")
		f.See(n, "/nothing", 404, root, "Pushes have stopped", "Disk full or faulty: cedar.")

		nodes[1].State, nodes[2].DiskFull = "alive", false
		time.Sleep(time.Minute)
		f.See(n, "/", 200, root, "!banner")
	})
}

func TestPullCommandPrefersLatestAndThenVersions(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		for _, step := range []struct{ pushed, want string }{
			{"pr-1", "pr-1"}, {"v1.2.0", "v1.2.0"}, {"pr-2", "v1.2.0"}, {"latest", "latest"}, {"v1.3.0", "latest"},
		} {
			f.push("app", step.pushed)
			f.see("/app", "/app:"+step.want+"</code>")
		}

		f.see("/app?filter=pr-1", "/app:pr-1</code>")
	})
}

func TestEmptyTrashFormNamesTheImagesThatStay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d := pushVersions(f, "team/app", "1", "2")
		f.Propose(fsm.DeleteTags{Repo: "team/app", Tags: []fsm.TagAt{{Tag: "1"}}})
		f.User("root", "admin:**")

		running := "team/app@" + d["1"]
		f.Want(f.Admin(client.SetInUse.Path, client.InUseRequest{Name: "prod", Images: []string{running}}), 200, "")

		root := logIn(f, n, "root")
		follow(f, submit(f, n, "/-/trash/empty", root, "repository=team/app", "to=/-/trash"), root,
			"kept because they are still needed: "+running, "The trash is empty.")
	})
}
