package admin_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/images"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestReportsOfImagesInUse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		for _, repo := range []string{"team/app", "secret/app"} {
			f.PushImage(f.Nodes[0], repo, "1", "")
		}
		f.User("root")
		f.User("prod", "pull:team/**")
		f.Grant("anonymous", "pull:team/**")
		report := func(login, name string, names ...string) apitest.Answer {
			body, _ := json.Marshal(client.InUseRequest{Name: name, Images: names})
			return f.Do("POST", client.Prefix+client.SetInUse.Path, body, login)
		}
		prod := f.As("prod")
		got := apitest.Decode[client.InUseList](f, report(prod, "", "team/app:1", "team/app:2", "secret/app:1", "Typo"))
		if got.Name != "prod" || !slices.Equal(got.Images, []string{"team/app:1"}) ||
			!slices.Equal(got.Missing, []string{"team/app:2", "secret/app:1", "Typo"}) {
			t.Errorf("the answer is %+v", got)
		}

		var large []string
		for i := range client.MaxInUse + 1 {
			large = append(large, "team/app@"+digest.FromString(fmt.Sprint(i)).String())
		}
		f.Want(report(prod, ""), 400, "INVALID")
		f.Want(report(prod, "", "secret/app:1"), 400, "INVALID")
		f.Want(report(prod, "", large...), 413, "UNSUPPORTED")
		f.Want(report(prod, "", large[1:]...), 413, "UNSUPPORTED")
		f.Want(report(prod, "staging", "team/app:3"), 403, "DENIED")
		anonymous := "Authorization: Bearer " + f.IssuedToken(f.Do("GET", "/token?scope=registry:catalog:*", nil)).Token
		f.Want(report(anonymous, "prod", "team/app:3"), 401, "UNAUTHORIZED")
		lists, err := images.InUseLists(f.Nodes[0].State)
		if err != nil || len(lists) != 1 || fmt.Sprint(lists[0].References()) != "[team/app:1 team/app:2]" {
			t.Errorf("after the refused reports, the lists are %v: %v", lists, err)
		}
		f.Want(f.Do("GET", client.Prefix+"/why?repository=secret/app&tag=1", nil, prod), 404, "MANIFEST_UNKNOWN")

		time.Sleep(25 * time.Hour)
		for path, text := range map[string]string{
			client.Prefix + client.Diagnose.Path: "prod has not reported its images since", "/metrics": "pier_in_use_images 2",
		} {
			if got := f.Do("GET", path, nil, f.As("root")); !strings.Contains(string(got.Content), text) {
				t.Errorf("%s lacks %q: %.300s", path, text, got.Content)
			}
		}
	})
}
