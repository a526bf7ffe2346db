package api

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// No list or page may reveal the digest of a deleted or replaced image to a caller that can't restore the image. Both
// images are signed and share a layer with a current image, which gives their digests more ways to leak.
func TestOnlyPushersSeeDeletedAndReplacedImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root")
		f.User("alice", "push:public/**", "delete:public/**")
		f.Grant("anonymous", "pull:public/**")

		alice, base := f.As("alice"), []byte("base")
		f.Want(f.Do("POST", "/v2/public/app/blobs/uploads/?digest="+apitest.DigestOf(base), base, alice), 201, "")
		push := func(tag, note string) string {
			body := apitest.Image(`,"annotations":{"note":"`+note+`"}`, base, base)
			f.Want(f.Do("PUT", "/v2/public/app/manifests/"+tag, body, alice, "Content-Type: "+oci.TypeOCIManifest), 201, "")
			return apitest.DigestOf(body)
		}
		signature := func(d string) string { return strings.Replace(d, ":", "-", 1) + ".sig" }

		deleted, replaced, current := push("2", "deleted"), push("latest", "replaced"), push("latest", "current")
		for _, d := range []string{deleted, replaced, current} {
			push(signature(d), d)
		}
		f.Want(f.Do("DELETE", "/v2/public/app/manifests/2", nil, alice), 202, "")

		stranger := "Authorization: Bearer " + f.Token(f.Nodes[0], "", "registry:catalog:*", "repository:public/app:*")
		for path, shows := range map[string]string{
			"/v2/public/app/tags/list":                             deleted,
			"/api/v1/tag/history?repository=public/app&tag=latest": replaced,
			"/api/v1/tags?repository=public/app":                   replaced,
			"/api/v1/tag/history?repository=public/app&tag=2":      deleted,
			"/api/v1/images/preview?repository=public/app":         replaced,
			"/api/v1/images/untagged?repository=public/app":        replaced,
			"/api/v1/trash": deleted,
			"/api/v1/why?digest=" + apitest.DigestOf(base): replaced,
		} {
			if a := f.Do("GET", path, nil, alice); !bytes.Contains(a.Content, []byte(shows[7:])) {
				t.Errorf("GET %s as alice, who may push = %s, want it to show the deleted or replaced image", path, a.Content)
			}
			if a := f.Do("GET", path, nil, stranger); bytes.Contains(a.Content, []byte(shows[7:])) {
				t.Errorf("%s with an anonymous token = %s, want no deleted or replaced image", path, a.Content)
			}
			if a := f.Do("GET", path, nil); bytes.Contains(a.Content, []byte(shows[7:])) {
				t.Errorf("anonymous GET %s = %s, want no deleted or replaced image", path, a.Content)
			}
		}

		f.User("bob", "pull:public/**")
		bob, complete := f.As("bob"), "/api/v1/digest?repository=public/app&digest="
		for _, past := range []string{deleted, replaced} {
			f.Want(f.Do("GET", complete+past[:19], nil, alice), 200, "")
			for _, path := range []string{
				complete + past[:19], "/api/v1/why?digest=" + past[:19], "/api/v1/why?digest=" + apitest.DigestOf(base),
				"/api/v1/tags?repository=public/app&fold=true", "/api/v1/tag/history?repository=public/app&tag=latest",
			} {
				if a := f.Do("GET", path, nil, bob); bytes.Contains(a.Content, []byte(past[19:])) {
					t.Errorf("GET %s as bob, who may only pull = %s, want no deleted or replaced image", path, a.Content)
				}
			}
		}

		f.Want(f.Do("GET", complete+replaced[:19], nil, bob), 404, "MANIFEST_UNKNOWN")
		f.See(f.Nodes[0], "/public/app@"+replaced[:19], 404, "")
		f.See(f.Nodes[0], "/public/app@"+replaced, 200, "")
		f.Want(f.Do("GET", complete+replaced, nil, bob), 200, "")
		f.Want(f.Do("GET", complete+current[:19], nil, bob), 200, "")

		for _, path := range []string{"/-/trash", "/public/app", "/public/app:latest", "/public/app?filter=sha", "/?q=sha"} {
			page := string(f.See(f.Nodes[0], path, 200, "").Content)
			if strings.Contains(page, deleted[7:15]) || strings.Contains(page, replaced[7:15]) {
				t.Errorf("the page %s shows a deleted or replaced image to an anonymous visitor, want it hidden", path)
			}
		}

		if a := f.Do("GET", "/v2/public/app/tags/list?n=2", nil); !bytes.Contains(a.Content, []byte(signature(current))) ||
			a.Header.Get("Link") != "" {
			t.Errorf("anonymous tag list = %s with the link %q, want the current image's signature and no link",
				a.Content, a.Header.Get("Link"))
		}

		// The replaced image can still be pulled by digest, so that deployments that use it keep working.
		f.Want(f.Do("GET", "/v2/public/app/manifests/"+replaced, nil), 200, "")
		f.Want(f.Do("GET", "/v2/public/app/manifests/"+signature(replaced), nil), 200, "")
	})
}

func TestOnlyAdminsRemoveImmutableTags(t *testing.T) {
	type request struct {
		method, path string
		body         any
	}

	index := apitest.EmptyIndex()
	d := apitest.DigestOf(index)
	call := func(path string, in any) request {
		body, _ := json.Marshal(in)
		return request{"POST", client.Prefix + path + "?repository=team/app", body}
	}

	for name, r := range map[string]request{
		"tag":      {"DELETE", "/v2/team/app/manifests/v1", nil},
		"manifest": {"DELETE", "/v2/team/app/manifests/" + d, nil},
		"tags": call(client.DeleteImages.Path,
			client.DeleteRequest{Repository: "team/app", Tags: []client.TagAt{{Tag: "latest"}, {Tag: "v1"}}}),
		"image":      call(client.DeleteImages.Path, client.DeleteRequest{Repository: "team/app", Digest: d}),
		"repository": call(client.DeleteRepository.Path, client.RepositoryName{Repository: "team/app"}),
		"rename":     call(client.RenameRepository.Path, client.RepositoryRequest{Repository: "team/app", To: "team/b"}),
		"purge":      call(client.Purge.Path, client.PurgeRequest{Repository: "team/app", Digest: d}),
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				f := apitest.WithAccess(t, 1, nil)
				f.User("root")
				f.User("mallory", "push:team/**", "delete:team/**")
				f.User("owner", "admin:team/**")
				f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", Immutable: pattern.NewTagList("*-rc", "v*")}})
				for _, tag := range []string{"latest", "v1", "other"} {
					f.Want(f.Do("PUT", "/v2/team/app/manifests/"+tag, index, f.As("mallory"),
						"Content-Type: "+oci.TypeOCIIndex), 201, "")
				}

				f.Want(f.Do(r.method, r.path, r.body, f.As("mallory")), 403, "DENIED")
				f.Want(f.Do("DELETE", "/v2/team/app/manifests/other", nil, f.As("mallory")), 202, "")
				f.Want(f.Do("GET", "/v2/team/app/manifests/latest", nil, f.As("mallory")), 200, "")

				if a := f.Do(r.method, r.path, r.body, f.As("owner")); a.StatusCode >= 300 {
					t.Errorf("removing an immutable tag as the repository's administrator = %d %s, want success",
						a.StatusCode, a.Content)
				}
				f.Want(f.Do("GET", "/v2/team/app/manifests/v1", nil, f.As("owner")), 404, "MANIFEST_UNKNOWN")
			})
		})
	}
}

func TestRenameGivesNoRightToPurge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.PushImage(f.Nodes[0], "team/app", "t", "")
		f.User("root")
		f.User("alice", "pull:team/**", "delete:team/**", "admin:alice/**", "push:prod/**")
		for _, c := range []struct {
			to, code string
			status   int
		}{{"alice/app", apierr.Denied, 403}, {"prod/app", "", 200}} {
			f.Want(f.Do("POST", "/api/v1/repository/rename?repository=team/app",
				`{"repository":"team/app","to":"`+c.to+`"}`, f.As("alice")), c.status, c.code)
		}
	})
}
