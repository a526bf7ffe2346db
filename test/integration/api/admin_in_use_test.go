package api

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestInUseReportsRecordOnlyPermittedImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		for _, repo := range []string{"team/app", "secret/app"} {
			f.PushImage(f.Nodes[0], repo, "1", "")
		}
		f.User("root")
		f.User("prod", "report:team/**")
		f.Grant("anonymous", "pull:team/**")
		report := func(login, name string, names ...string) apitest.Answer {
			body, _ := json.Marshal(client.InUseRequest{Name: name, Images: names})
			return f.Do("POST", client.Prefix+client.SetInUse.Path, body, login)
		}
		prod := f.As("prod")
		got := apitest.Decode[client.InUseList](f, report(prod, "", "team/app:1", "team/app:2", "secret/app:1"))
		if got.Name != "prod" || !slices.Equal(got.Images, []string{"team/app:1"}) ||
			!slices.Equal(got.Missing, []string{"team/app:2", "secret/app:1"}) {
			t.Errorf("in-use list = %+v, want the list prod with team/app:1, and the other two images missing", got)
		}

		var large []string
		for i := range images.MaxInUse + 1 {
			large = append(large, "team/app@"+digest.FromString(fmt.Sprint(i)).String())
		}
		f.Want(report(prod, ""), 400, "INVALID")
		f.Want(report(prod, "", "secret/app:1"), 400, "INVALID")
		f.Want(report(prod, "", large...), 413, "UNSUPPORTED")
		f.Want(report(prod, "staging", "team/app:3"), 403, "DENIED")
		anonymous := "Authorization: Bearer " + f.IssuedToken(f.Do("GET", "/token?scope=registry:catalog:*", nil)).Token
		f.Want(report(anonymous, "prod", "team/app:3"), 401, "UNAUTHORIZED")
		lists, err := images.InUseLists(f.Nodes[0].State.State)
		if err != nil || len(lists) != 1 || fmt.Sprint(lists[0].References()) != "[team/app:1 team/app:2]" {
			t.Errorf("in-use lists after the refused reports = %v, %v, want one with team/app:1 and team/app:2", lists, err)
		}
		f.Want(f.Do("GET", client.Prefix+"/why?repository=secret/app&tag=1", nil, prod), 404, "MANIFEST_UNKNOWN")

		time.Sleep(25 * time.Hour)
		for path, text := range map[string]string{
			client.Prefix + client.Diagnose.Path: "prod has not reported its images since", "/metrics": "pier_in_use_images 2",
		} {
			if got := f.Do("GET", path, nil, f.As("root")); !strings.Contains(string(got.Content), text) {
				t.Errorf("GET %s: want a body with %q, got %.300s", path, text, got.Content)
			}
		}
	})
}

func TestInUseListsHaveOwners(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		node := f.Nodes[0]
		untagged, _ := f.PushImage(node, "team/app", "1", "")
		f.PushImage(node, "team/app", "1", `,"annotations":{"version":"2"}`)
		f.User("root")
		f.User("prod", "report:te*/app")
		f.User("edge", "push:**")

		report := func(user string) apitest.Answer {
			body := fmt.Sprintf(`{"images":["team/app@%s"]}`, untagged)
			return f.Do("POST", client.Prefix+client.SetInUse.Path, body, f.As(user))
		}
		wantLists := func(want ...string) {
			t.Helper()
			lists, err := images.InUseLists(node.State.State)
			f.Must(lists, err)
			if !slices.EqualFunc(lists, want, func(l images.InUseList, name string) bool { return l.Name == name }) {
				t.Errorf("in-use lists = %+v, want lists with the names %v", lists, want)
			}
		}

		// An administrator creates an in-use list named prod. The account named prod can't replace the list, and removing the
		// account doesn't remove it.
		f.Want(f.Admin(client.SetInUse.Path, client.InUseRequest{Name: "prod", Images: []string{"team/app:1"}}), 200, "")
		if got := report("prod"); got.StatusCode != 409 {
			t.Errorf("replacing the administrators' list: %d %s, want 409", got.StatusCode, got.Content)
		}
		f.Propose(fsm.DeletePrincipal{Name: "prod"})
		wantLists("prod")

		// An in-use list that version 0.1.0 stored stays in effect. The account with the same name can update it after
		// getting the report permission.
		f.Propose(fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindInUse, Name: "edge", Body: []byte("{}")}})
		// Removing the account must keep the old list, because an administrator may have created it.
		f.Propose(fsm.DeletePrincipal{Name: "edge"})
		f.User("edge", "push:**")
		f.Want(report("edge"), 403, "DENIED")
		wantLists("edge", "prod")
		f.Grant("edge", "report:team/**")
		if got := apitest.Decode[client.InUseList](f, report("edge")); got.Owner != "edge" {
			t.Errorf("in-use list = %+v, want the owner edge", got)
		}

		// An in-use list is removed together with the account that owns it, even if a new account gets the same name.
		f.Propose(fsm.DeletePrincipal{Name: "edge"})
		f.User("edge", "report:team/**")
		wantLists("prod")
		f.Must(node.Images.Repositories.Collect(t.Context(), propose.Internal("a test"), "",
			images.CollectUnreferenced, images.Step{}))

		f.Want(report("edge"), 200, "")
		wantLists("edge", "prod")
	})
}

func TestInUseListsIncludeImagesOfUpstreams(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		f.AddUpstream("docker.io", client.UpstreamSettings{"offline": "true"})

		external := []string{"docker.io/library/nginx:1", "index.docker.io/team/app:2", "quay.io/db:3"}
		f.Want(f.Admin(client.SetInUse.Path, client.InUseRequest{Name: "prod", External: external}), 200, "")

		const want = "[docker.io/library/nginx:1 docker.io/team/app:2]"
		lists, err := images.InUseLists(f.Nodes[0].State.State)
		if err != nil || len(lists) != 1 || fmt.Sprint(lists[0].References()) != want {
			t.Errorf("in-use lists = %v, %v, want one with %s", lists, err, want)
		}
	})
}

func TestInUseCallsRefuseWhatIsNoListOfImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.PushImage(f.Nodes[0], "team/app", "1", "")
		f.User("root")
		f.AddUpstream("docker.io", client.UpstreamSettings{"offline": "true"})
		f.Want(f.Admin(client.SetInUse.Path, client.InUseRequest{Name: "prod", Images: []string{"team/app:1"}}), 200, "")

		for message, request := range map[string]client.InUseRequest{
			`entry 2 of images, \"NAME:latest\"`:  {Images: []string{"team/app:2", "NAME:latest"}},
			`entry 1 of images, \"connection\"`:   {Images: []string{"connection", "refused"}},
			`entry 1 of images, \"\\ufeffteam`:    {Images: []string{"\ufeffteam/app:1"}},
			`entry 1 of external, \"nginx:1\"`:    {External: []string{"nginx:1"}},
			`entry 1 of external, \"docker.io/X:`: {External: []string{"docker.io/X:1"}},

			"none of the list's images, such as docker.io/library/denied": {External: []string{"docker.io/denied:latest"}},
		} {
			request.Name = "prod"
			for _, path := range []string{client.SetInUse.Path, client.TestInUse.Path} {
				if got := f.Want(f.Admin(path, request), 400, "INVALID"); !strings.Contains(string(got.Content), message) {
					t.Errorf("POST %s with %+v = %s, want a message with %s", path, request, got.Content, message)
				}
			}
		}

		lists, err := images.InUseLists(f.Nodes[0].State.State)
		if err != nil || len(lists) != 1 || fmt.Sprint(lists[0].References()) != "[team/app:1]" {
			t.Errorf("in-use lists after the refused reports = %v, %v, want one with team/app:1", lists, err)
		}
	})
}

func TestInUseCallsAcceptFullReferences(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) { c.Access.PublicURL = "https://registry.lan" })
		f.User("root")
		d := digest.FromString("running").String()

		request := client.InUseRequest{Name: "prod", Images: []string{
			"registry.lan/a:1@" + d, "registry.lan:443/docker.io/b:1", "docker.io/c:1", "[2001:db8::1]:5000/other:1",
		}}
		got := apitest.Decode[client.InUseList](f, f.Want(f.Admin(client.SetInUse.Path, request), 200, ""))

		want := []string{"a:1", "docker.io/b:1", "docker.io/c:1", "a@" + d, "[2001:db8::1]:5000/other:1"}
		if !slices.Equal(got.Missing, want) {
			t.Errorf("the list has the entries %v, want %v", got.Missing, want)
		}
	})
}
