package ui_test

import (
	"testing"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestInUsePage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d, _ := f.PushImage(n, "team/app", "1", "")
		report := client.InUseRequest{Name: "prod", Images: []string{"team/app:1", "team/app@" + d.String(), "team/old:1"}}
		f.Want(f.Admin(client.SetInUse.Path, report), 200, "")
		f.User("root")
		root := logIn(f, n, "root")
		f.See(n, "/-/in-use", 200, root, "2 images are kept", `href="/team/app:1"`, "1 image is missing here", "team/old:1")
		f.Want(submit(f, n, "/-/in-use/remove", root, "name=prod"), 303, "")
		f.See(n, "/-/in-use", 200, root, "None yet.")
	})
}
