package api

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// A stranger must get the same responses whether or not an image is in use, even in their order.
func TestOnlyCallersWhoHaveLoggedInSeeThatAnImageIsInUse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := securityFixture{apitest.WithPages(t, 1, nil)}
		f.LogEpoch = time.Now().UnixMilli()

		f.pushCritical("app", "1")
		running := f.pushCritical("app", "2").String()
		untagged := f.pushCritical("app", "3").String()
		f.push("app", "3")
		f.push("app", "4")
		deleted := f.push("emptied", "1").String()
		f.Want(f.Do("DELETE", "/v2/emptied/manifests/1", nil), 202, "")

		f.User("root")
		f.User("alice")
		f.Grant("anonymous", "pull:**")

		paths := []string{
			"/-/security", "/-/security?tab=unscanned", "/-/security?tab=unsigned", "/-/security?tab=namespaces",
			"/-/vulnerability?id=CVE-2026-1234", "/-/find?text=flask", "/", "/app", "/app:2", "/app@" + untagged,
			client.Prefix + "/tags?repository=app&in_use=true", client.Prefix + "/images/preview?repository=app",
			client.Prefix + "/why?repository=app&tag=2", client.Prefix + "/why?digest=" + running, "/v2/_catalog",
		}

		var anonymous struct{ Token string }
		if err := json.Unmarshal(f.Do("GET", "/token?scope=registry:catalog:*", nil).Content, &anonymous); err != nil {
			t.Fatal(err)
		}
		token := "Authorization: Bearer " + anonymous.Token

		read := func() (pages []string) {
			for _, path := range paths {
				answer := f.Do("GET", path, nil)
				if strings.Contains(path, "/why") || path == "/v2/_catalog" {
					answer = f.Do("GET", path, nil, token)
				}
				pages = append(pages, string(f.Want(answer, 200, "").Content))
			}
			return pages
		}

		read() // The first requests have the reports read.
		before := read()
		inUse := []string{"app:2", "app:4", "app@" + untagged, "emptied@" + deleted}
		list := map[string]any{"name": "prod-seoul", "images": inUse}
		payAndShop(f).post(200, "root", client.SetInUse.Path, list)

		for i, page := range read() {
			if page != before[i] {
				t.Errorf("%s without a login changes when images are in use, from\n%s\nto\n%s", paths[i], before[i], page)
			}
		}

		f.Want(f.Do("GET", client.Prefix+"/find?text=flask&in_use=true", nil, token), 401, "UNAUTHORIZED")
		for _, path := range []string{"/tags?repository=app&in_use=true", "/images/preview?repository=app"} {
			payAndShop(f).wantVisible("alice", path, "prod-seoul")

			if warning := f.Do("GET", client.Prefix+path, nil).Header.Get("Warning"); !strings.Contains(warning, "log in") {
				t.Errorf("%s without a login has the warning %q, want one that says what is missing", path, warning)
			}
		}
	})
}

func TestMetricsCountVulnerableImagesAndThoseInUse(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		f.pushCritical("app", "1")
		f.pushCritical("app", "2")
		f.User("root")
		f.Grant("anonymous", "pull:**")
		payAndShop(f).post(200, "root", client.SetInUse.Path, map[string]any{"name": "prod", "images": []string{"app:1"}})

		got := string(f.Want(f.Do("GET", "/metrics", nil, f.As("root")), 200, "").Content)
		wantContains(t, got, `pier_scan_vulnerable_images{severity="critical"} 2`)
		wantContains(t, got, "pier_scan_critical_images_in_use 1\n")

		f.Want(f.Do("GET", "/metrics", nil), 401, "UNAUTHORIZED")
	})
}
