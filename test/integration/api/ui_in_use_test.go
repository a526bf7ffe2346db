package api

import (
	"testing"
	"time"

	"pier/api/client"
	"pier/images"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestInUsePageShowsAndRemovesLists(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d, _ := f.PushImage(n, "team/app", "1", "")
		report := client.InUseRequest{Name: "prod", Images: []string{"team/app:1", "team/app@" + d.String(), "team/old:1"}}
		f.Want(f.Admin(client.SetInUse.Path, report), 200, "")
		f.User("root")
		root := logIn(f, n, "root")
		f.See(n, "/-/in-use", 200, root, "2 images are protected", `href="/team/app:1"`,
			"1 image isn&#39;t in this registry", "team/old:1")
		f.Want(submit(f, n, "/-/in-use/remove", root, "name=prod"), 303, "")
		f.See(n, "/-/in-use", 200, root, "No images have been reported")
	})
}

func TestRemovingAnAccountWarnsAboutItsList(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.User("root", "admin:**")
		f.User("alice")
		f.User("bob")

		_, _, err := n.Images.Repositories.ReportInUse(t.Context(), propose.Internal("a test"), images.InUseReport{
			Name:      "alice",
			Owner:     "alice",
			Time:      time.Now(),
			Images:    []images.Reference{{Repo: "team/app", Tag: "1"}},
			Resolve:   func(repo oci.Repo) oci.Repo { return repo },
			MayReport: func(oci.Repo) bool { return true },
		})
		f.Must(nil, err)

		root := logIn(f, n, "root")
		f.See(n, "/-/access/alice", 200, root, "The in-use list of this account is removed")
		f.See(n, "/-/access/bob", 200, root, "!The in-use list of this account is removed")
	})
}
