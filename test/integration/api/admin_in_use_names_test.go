package api

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestAnonymousReadersDoNotSeeTheNamesOfInUseLists(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := payAndShop{apitest.WithAccess(t, 1, nil)}
		f.PushIndex("app", "1", f.PushPlatform("app", "amd64"))
		f.User("root")
		f.User("alice")
		f.Grant("anonymous", "pull:app")
		f.post(200, "root", client.SetInUse.Path, map[string]any{"name": "prod-seoul", "images": []string{"app:1"}})

		for _, path := range []string{"/tags?repository=app&in_use=true", "/images/preview?repository=app"} {
			f.wantVisible("alice", path, "prod-seoul")

			got := string(f.Want(f.Do("GET", client.Prefix+path, nil), 200, "").Content)
			if strings.Contains(got, "prod-seoul") || !strings.Contains(got, "(hidden)") {
				t.Errorf("%s without a login = %s, want an image in use, but no name of a list", path, got)
			}
		}
	})
}
