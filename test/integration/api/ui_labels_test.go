package api

import (
	"testing"
	"time"

	"pier/api/client"
	"pier/images"
	"pier/internal/model"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestImportedTagsShowTheirAge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.LogEpoch = time.Now().UnixMilli()

		pushed := time.Now().Add(-5*24*time.Hour - time.Hour).Truncate(time.Second)
		d := f.PushArtifact("team/app", apitest.Runnable("old"), model.HeaderPushed+": "+pushed.Format(time.RFC3339))

		for _, path := range []string{
			"/", "/?q=old", "/team/app", "/team/app?sort=name", "/team/app?filter=old", "/team/app:old",
			"/team/app@" + d.String(),
		} {
			f.See(f.Nodes[0], path, 200, "", "5 days ago")
		}

		f.User("root", "admin:**")
		response := f.Do("GET", "/api/v1"+client.ListRepositories.Path, nil, f.As("root"))
		list := apitest.Decode[client.Repositories](f, response)
		if len(list.Repositories) != 1 || !list.Repositories[0].Pushed.Equal(pushed) {
			t.Errorf("the repository list = %+v, want one repository with a last push at %s", list, pushed)
		}
	})
}

func TestBlockedImagesAreMarked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		d := f.PushArtifact("team/app", apitest.Runnable("1"))
		f.User("root", "admin:**")
		root := logIn(f, f.Nodes[0], "root")
		key := f.AddSigner("release")
		f.Want(f.Admin(client.SetPolicy.Path, client.Policy{Pattern: "team/**", Signers: []string{"release"}}), 200, "")

		paths := []string{"/", "/team/app", "/team/app:1", "/team/app@" + d.String()}
		for _, path := range paths {
			f.See(f.Nodes[0], path, 200, root, "Blocked: not signed by release", "!docker pull")
		}
		f.See(f.Nodes[0], "/?q=1", 200, root, "Blocked: not signed by release")

		signature := f.PushArtifact("team/app", key.Sign(d), f.As("root"))
		for _, path := range paths {
			f.See(f.Nodes[0], path, 200, root, "!Blocked", "docker pull")
		}
		f.See(f.Nodes[0], "/team/app@"+signature.String(), 200, root, "!Blocked")
	})
}

func TestTotalsSayWhatTheyCount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		d := f.PushArtifact("team/app", apitest.Runnable("v1"))
		pushVersions(f, "team/app", "sha256-ordinary", string(images.SignatureTag(d)))

		f.See(f.Nodes[0], "/team/app", 200, "", `Tags <span class="soft">2</span>`, "other attachments: 1")
		f.See(f.Nodes[0], "/", 200, "", "before deduplication")
	})
}

func TestRobotListMentionsGroupsAndTrustRulesOnlyIfTheyApply(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root", "admin:**")
		root := logIn(f, f.Nodes[0], "root")

		const robots = "/-/access?kind=robot"
		f.Want(f.Admin(client.AddRobot.Path, client.RobotRequest{Name: "ci", NoSecret: true}), 200, "")
		f.Want(f.Admin(client.ChangePrincipal.Path, client.PrincipalChange{Name: "ci", Groups: &[]string{"dev"}}), 200, "")
		f.See(f.Nodes[0], robots, 200, root, "!through groups", "!>trust rules<")

		f.Grant("group:dev", "pull:**")
		rule := client.TrustRule{
			Name: "job", Robot: "ci", Issuer: "https://127.0.0.1:1", Audience: "r.lan", Claims: []string{"ref=main"},
		}
		f.Want(f.Admin(client.AddTrustRule.Path, client.TrustRequest{Rule: rule}), 200, "")
		f.See(f.Nodes[0], robots, 200, root, "through groups", ">trust rules<")
	})
}
