package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// A caller with the delete permission but without the pull permission can't find out whether a repository exists:
// DELETE gets the same response for an existing and a missing repository.
func TestDeletingRequiresThePullPermission(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		f.User("broom", "delete:**")
		index := digest.FromBytes(apitest.EmptyIndex())
		f.Propose(fsm.PutManifest{
			Repo: "secret/app", Digest: index, MediaType: oci.TypeOCIIndex, Body: apitest.EmptyIndex(), Tags: []oci.Tag{"1"},
		})

		broom := f.Basic("broom")
		bearer := "Bearer " + f.Token(f.Nodes[0], "broom", "repository:secret/app:delete", "repository:other/app:delete")
		for _, authorization := range []string{broom, bearer} {
			for _, path := range []string{
				"manifests/1", "manifests/2", "manifests/" + index.String(), "blobs/" + index.String(),
			} {
				there := f.Want(f.Do("DELETE", "/v2/secret/app/"+path, nil, "Authorization: "+authorization), 403, apierr.Denied)
				none := f.Want(f.Do("DELETE", "/v2/other/app/"+path, nil, "Authorization: "+authorization), 403, apierr.Denied)
				if want := strings.ReplaceAll(string(none.Content), "other", "secret"); string(there.Content) != want {
					t.Errorf("DELETE %s = %s, want the same response as for a missing repository: %s",
						path, there.Content, none.Content)
				}
			}
		}

		if got := f.Do("DELETE", "/v2/secret/app/manifests/1", nil,
			"Authorization: "+broom); !strings.Contains(string(got.Content), "needs the pull permission") {
			t.Errorf("DELETE without the pull permission = %s, want an error that names the permission", got.Content)
		}
		if got := f.Do("PUT", "/v2/secret/app/manifests/1", nil,
			"Authorization: "+broom); !strings.Contains(string(got.Content),
			"has no push permission") {
			t.Errorf("PUT without the push permission = %s, want an error that names the permission", got.Content)
		}

		f.Grant("broom", "pull:secret/**")
		f.Want(f.Do("DELETE", "/v2/secret/app/manifests/1", nil, "Authorization: "+broom), 202, "")
	})
}

// The names of the built-in subjects are reserved.
func TestBuiltInNamesAreReserved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		for _, name := range []string{"operator", "Operator", "anonymous", "ANONYMOUS"} {
			for _, path := range []string{"user/add", "robot/add"} {
				body := fmt.Sprintf(`{"name":%q}`, name)
				if path == "user/add" {
					body = fmt.Sprintf(`{"name":%q,"password":"long enough"}`, name)
				}
				f.Want(f.Do("POST", "/api/v1/access/"+path, []byte(body), f.As("root")), 400, apierr.Invalid)
			}
		}
	})
}

// fsm and auth use the same names for the subjects of grants.
func TestFSMAndAuthUseTheSameSubjectNames(t *testing.T) {
	t.Parallel()
	if fsm.SubjectAnonymous != auth.Anonymous || fsm.SubjectGroup+"x" != auth.GroupSubject("x") {
		t.Error("the packages fsm and auth name the anonymous or group subjects differently, want the same names")
	}
}

// A lagging node rejects a caller even if it hasn't yet seen that access control was enabled or that the user was
// deleted.
func TestStaleStateAuthorizesNoCaller(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		requests := []struct{ method, path string }{
			{"GET", "/manifests/1"}, {"GET", "/manifests/" + digest.FromBytes(apitest.EmptyIndex()).String()},
			{"HEAD", "/blobs/BLOB"},
			{"GET", "/tags/list"},
			{"DELETE", "/manifests/1"}, {"POST", "/blobs/uploads/?mount=BLOB&from=team/app"},
			{"POST", "/blobs/uploads/?digest=" + digest.FromString("").String()},
		}

		for how, was := range map[string]bool{"open": false, "closed": true} {
			f := apitest.WithAccess(t, len(requests)+1, nil)
			blob := f.PushBlob(f.Nodes[0], "team/app", apitest.RandomBytes(100))
			f.Propose(fsm.PutManifest{Repo: "team/app", Digest: digest.FromBytes(
				apitest.EmptyIndex()), MediaType: oci.TypeOCIIndex, Body: apitest.EmptyIndex(), Tags: []oci.Tag{"1"}})

			var headers []string
			if was {
				f.User("root")
				f.User("alice", "push:**", "delete:**")
				headers = []string{f.As("alice")}
			}

			for _, n := range f.Nodes[1:] {
				n.Log.Lag()
			}
			if was {
				f.Propose(fsm.DeletePrincipal{Name: "alice"})
			} else {
				f.User("root")
				f.Grant("anonymous", "pull:public/**")
			}

			for i, x := range requests {
				path := "/v2/team/app" + strings.Replace(x.path, "BLOB", blob.String(), 1)
				got := f.DoOn(f.Nodes[i+1], x.method, path, nil, headers...)
				if got.StatusCode != 401 || got.Header.Get("WWW-Authenticate") == "" {
					t.Errorf("registry that was %s: %s %s on a lagging node = %d %s, want 401 with a challenge",
						how, x.method, x.path, got.StatusCode, got.Content)
				}
			}

			f.Want(f.Do("GET", "/v2/team/app/manifests/1", nil, f.As("root")), 200, "")
		}
	})
}

// An administrator who was removed while a node was lagging can't read the audit log on that node.
func TestLaggingNodeRejectsRemovedAdministrator(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		f.User("root")
		f.User("eve", "admin:**")
		eve := f.As("eve")
		away := f.Nodes[1]
		f.Want(f.DoOn(f.Nodes[0], "GET", "/api/v1/audit", nil, eve), 200, "")
		away.Log.Lag()
		f.Propose(fsm.DeletePrincipal{Name: "eve"})
		f.Want(f.DoOn(away, "GET", "/api/v1/audit", nil, eve), 401, apierr.Unauthorized)
	})
}

// If the settings name a first user, the registry requires authentication even before that user exists.
func TestLoginIsRequiredBeforeTheFirstUserExists(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) { c.Access.Closed = true })
		f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil), 401, apierr.Unauthorized)
		// The token endpoint must refuse too, because clients show its response to the user.
		f.Want(f.Do("GET", "/token", nil), 401, apierr.Unauthorized)
		f.User("root")
		f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil), 401, apierr.Unauthorized)
		f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil, f.As("root")), 202, "")
		f.Propose(fsm.SetSetting{Key: fsm.SettingAccess, Value: fsm.AccessOpen})
		f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil), 202, "")
	})
}

// A node without its cluster's state, or one that was removed, serves no client: its users may be unknown or outdated.
func TestUnreadyNodeServesNoClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.Nodes[0].Config.Ready = func(bool) error { return api.ErrStarting }
		f.Nodes[0].Renew()

		for _, r := range [][2]string{
			{"GET", "/v2/"}, {"GET", "/v2/_catalog"}, {"PUT", "/v2/a/manifests/1"}, {"DELETE", "/v2/a/manifests/1"},
			{"POST", "/v2/a/blobs/uploads/"},
			{"GET", "/token"}, {"POST", "/token"}, {"GET", "/api/v1/cluster/status"}, {"GET", "/readyz"},
			{"POST", "/api/v1/access/user/add"},
		} {
			f.Want(f.Do(r[0], r[1], nil), 503, apierr.Unavailable)
		}
		f.Want(f.Do("GET", "/healthz", nil), 200, "")

		req, err := http.NewRequestWithContext(t.Context(), "PUT", "http://x/relay/v2/a/manifests/1", nil)
		f.Must(req, err)
		relayed := httptest.NewRecorder()
		f.Nodes[0].API.Peer().ServeHTTP(relayed, req)
		if relayed.Code != 503 {
			t.Errorf("status of a relayed request = %d, want 503", relayed.Code)
		}
	})
}

// Missing authorization never gives an operator's rights: neither to a relayed request without a version header, nor to
// a session that was never authorized.
func TestMissingAuthorizationChangesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")

		a := f.Nodes[0].API
		for _, header := range []string{"", "x", "root"} {
			r := httptest.NewRequest("PUT", "/relay/v2/a/manifests/1", bytes.NewReader(apitest.EmptyIndex()))
			r.Header.Set("Content-Type", oci.TypeOCIIndex)
			if header != "" {
				r.Header.Set(httpguard.HeaderVersion, header)
			}

			w := httptest.NewRecorder()
			if a.Peer().ServeHTTP(w, r); w.Code != 403 {
				t.Errorf("request relayed with the version header %q = %d %s, want 403", header, w.Code, w.Body)
			}
		}

		if _, err := new(httpguard.Session).Propose(t.Context(), fsm.DeletePrincipal{Name: "root"}); err == nil {
			t.Error("Propose succeeded in a session that was never authorized, want an error")
		}
		if repos, _, err := f.Nodes[0].State.Repositories("", "", 1); err != nil || len(repos) != 0 {
			t.Errorf("repositories after the refused pushes = %v, %v, want none", repos, err)
		}
	})
}

// A mount from a repository that the caller may not pull is answered as if the repository didn't exist. The catalog
// lists only repositories that the caller may pull.
func TestOthersRepositoriesStayHidden(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		secret := f.PushBlob(f.Nodes[0], "secret/app", apitest.RandomBytes(100))
		for _, repo := range []string{"team/app", "zoo"} {
			f.PushImage(f.Nodes[0], repo, "1", "")
		}
		for i := range 5 {
			f.PushImage(f.Nodes[0], fmt.Sprint("team/m", i), "1", "")
			f.PushImage(f.Nodes[0], fmt.Sprint("secret/m", i), "1", "")
		}

		f.User("root")
		f.User("alice", "push:team/**")
		f.User("bob", "push:team/**", "pull:*")
		alice, root := f.Basic("alice"), f.Basic("root")

		f.WantHeader(f.Want(f.Do("GET", "/v2/secret/app/blobs/"+secret.String(), nil, "Authorization: "+root), 200, ""),
			"Cache-Control: "+"private, max-age=31536000, immutable")

		for _, query := range []string{"mount=" + secret.String() + "&from=secret/app", "mount=" + secret.String(), "mount=" +
			secret.String() + "&from=secret/none"} {
			f.Want(f.Do("POST", "/v2/team/app/blobs/uploads/?"+query, nil, "Authorization: "+alice), 202, "")
		}
		for _, authorization := range []string{
			f.Basic("bob"), "Bearer " + f.Token(f.Nodes[0], "root", "repository:team/app:push"),
		} {
			f.Want(f.Do("POST", "/v2/team/app/blobs/uploads/?mount="+secret.String(), nil, "Authorization: "+authorization), 202,
				"")
		}

		f.Want(f.Do("POST", "/v2/team/app/blobs/uploads/?mount="+secret.String(), nil, "Authorization: "+root), 201, "")

		// A full page of the catalog has no Link header if the caller may not see any of the remaining repositories.
		f.WantHeader(f.Want(f.Do("GET", "/v2/_catalog?n=6", nil, "Authorization: "+alice), 200, ""), "Link: ")
		f.WantHeader(f.Want(f.Do("GET", "/v2/_catalog?n=5", nil, "Authorization: "+alice), 200, ""),
			"Link: "+`</v2/_catalog?last=team%2Fm3&n=5>; rel="next"`)

		var seen []string
		for path := "/v2/_catalog?n=2"; path != ""; {
			got := f.Want(f.Do("GET", path, nil, "Authorization: "+alice), 200, "")
			var page struct{ Repositories []string }
			f.Must(nil, json.Unmarshal(got.Content, &page))
			seen = append(seen, page.Repositories...)
			path, _, _ = strings.Cut(strings.TrimPrefix(got.Header.Get("Link"), "<"), ">")
			if strings.Contains(path, "secret") {
				t.Fatalf("the catalog's Link header points to %s, want no name of a hidden repository in it", path)
			}
		}

		if want := "team/app team/m0 team/m1 team/m2 team/m3 team/m4"; strings.Join(seen, " ") != want {
			t.Errorf("alice's catalog = %v, want %s", seen, want)
		}
	})
}

// A user who removes a blob doesn't learn whether a hidden repository has it too.
func TestGarbageCollectionDoesNotRevealBlobsOfHiddenRepositories(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		shared, own := apitest.RandomBytes(100), apitest.RandomBytes(100)
		f.PushBlob(f.Nodes[0], "secret/app", shared)
		f.PushBlob(f.Nodes[0], "team/shared", shared)
		f.PushBlob(f.Nodes[0], "team/own", own)
		f.User("root")
		f.User("alice", "push:team/**", "admin:team/**")
		collect := func(repo string) string {
			return string(f.Want(f.Do("POST", "/api/v1/collection/now?repository="+repo, `{"repository":"`+repo+`"}`,
				f.As("alice")), 200, "").Content)
		}
		if a, b := collect("team/shared"), collect("team/own"); a != b {
			t.Errorf("collecting a blob that a hidden repository shares = %s, and an unshared blob = %s, want the same",
				a, b)
		}
	})
}

// If the token doesn't cover the source of a mount, the challenge asks for a wider token. A caller without pull on the
// source gets the same answer as for a missing source.
func TestMountChallengeIncludesTheSourceScope(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		ours, secret := f.PushBlob(f.Nodes[0], "team/base", apitest.RandomBytes(100)),
			f.PushBlob(f.Nodes[0], "secret/app", apitest.RandomBytes(100))
		f.User("root")
		f.User("alice", "push:team/**")

		mount := "/v2/team/app/blobs/uploads/?mount=" + ours.String() + "&from=team/base"
		both := `scope="repository:team/base:pull repository:team/app:pull,push"`
		for _, headers := range [][]string{
			nil, {"Authorization: Bearer " + f.Token(f.Nodes[0], "alice", "repository:team/app:pull,push")},
		} {
			got := f.Want(f.Do("POST", mount, nil, headers...), 401, apierr.Unauthorized)
			if challenge := got.Header.Get("WWW-Authenticate"); !strings.Contains(challenge, both) {
				t.Errorf("challenge of a mount = %s, want it to contain %s", challenge, both)
			}
		}

		for _, alone := range []string{"", "&from=team/app", "&from=UPPER"} {
			got := f.Want(f.Do("POST", "/v2/team/app/blobs/uploads/?mount="+ours.String()+alone, nil), 401, apierr.Unauthorized)
			if challenge := got.Header.Get("WWW-Authenticate"); !strings.Contains(challenge,
				`scope="repository:team/app:pull,push"`) {
				t.Errorf("challenge of a mount%s = %s, want only the scope of team/app", alone, challenge)
			}
		}

		token := "Authorization: Bearer " + f.Token(f.Nodes[0], "alice",
			"repository:team/base:pull repository:team/app:pull,push", "repository:secret/app:pull")
		f.Want(f.Do("POST", mount, nil, token), 201, "")
		for _, from := range []string{"secret/app", "secret/none", "UPPER"} {
			f.Want(f.Do("POST", "/v2/team/app/blobs/uploads/?mount="+secret.String()+"&from="+from, nil, token), 202, "")
		}
	})
}

// After five wrong passwords a client gets a 429. Requests with a token still work.
func TestPasswordGuessingIsRateLimited(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		token := f.Token(f.Nodes[0], "root", "repository:a:pull")
		guess := func() apitest.Answer { return f.Do("GET", "/v2/", nil, f.As("nobody")) }
		for range 5 {
			f.Want(guess(), 401, apierr.Unauthorized)
		}
		if got := f.Want(guess(), 429, apierr.TooManyRequests); got.Header.Get("Retry-After") == "" ||
			got.Header.Get("WWW-Authenticate") != "" {
			t.Errorf("headers of the 429 = %v, want Retry-After and no challenge", got.Header)
		}
		f.Want(f.Do("GET", "/v2/a/tags/list", nil, "Authorization: "+"Bearer "+token), 404, apierr.NameUnknown)
	})
}

// The snapshot of the permissions is rebuilt only after a change.
func TestPermissionSnapshotIsRebuiltOnlyAfterAChange(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		x := f.Nodes[0].Access
		first, err := x.Snapshot()
		f.Must(first, err)
		if again, err := x.Snapshot(); again != first || err != nil {
			t.Errorf("Snapshot without a change = %p, %v, want the cached snapshot %p", again, err, first)
		}
		f.Grant("root", "pull:a")
		if next, err := x.Snapshot(); next == first || err != nil {
			t.Errorf("Snapshot after a new grant = %p, %v, want a different snapshot than %p", next, err, first)
		}
	})
}

// Without token keys a node accepts passwords, but neither accepts nor issues tokens.
func TestNodeWithoutTokenKeysAcceptsOnlyPasswords(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) { c.Access.Keys = func() *auth.Keys { return nil } })
		f.User("root")
		root := f.As("root")
		f.Want(f.Do("GET", "/v2/", nil, root), 200, "")
		f.Want(f.Do("GET", "/v2/", nil, "Authorization: Bearer x.y.z"), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/token", nil, root), 404, apierr.Unsupported)
		f.Want(f.Do("POST", "/token", []byte("grant_type=refresh_token&refresh_token=x.y.z"),
			"Content-Type: application/x-www-form-urlencoded"), 401, apierr.Unauthorized)
	})
}
