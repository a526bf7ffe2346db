package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// A write request is checked against the latest permissions. It is refused if the caller was removed or authentication
// was turned on, even on a node that hasn't seen that yet. Unrelated permission changes don't affect the request.
func TestChangesUseLatestPermissions(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		requests := []struct {
			method, path string
			status       int // the expected status if the caller still has the permission
		}{
			{"PUT", "/manifests/2", 201}, {"DELETE", "/manifests/1", 202}, {"DELETE", "/manifests/INDEX", 202},
			{"DELETE", "/blobs/BLOB", 202},
			{"PUT", "UPLOAD?digest=BLOB", 201}, {"PUT", "RELAYED?digest=BLOB", 201},
			{"POST", "/blobs/uploads/?mount=BLOB&from=team/app", 201},
			{"POST", "/blobs/uploads/?digest=BLOB", 201},
		}

		for how, change := range map[string]func(f *apitest.Fixture){
			"taken":  func(f *apitest.Fixture) { f.Propose(fsm.DeletePrincipal{Name: "alice"}) },
			"closed": func(f *apitest.Fixture) { f.User("root") },
			"given":  func(f *apitest.Fixture) { f.User("bob", "pull:**") },
		} {
			for _, x := range requests {
				f := apitest.WithAccess(t, 2, nil)
				content := apitest.RandomBytes(100)
				blob := f.PushBlob(f.Nodes[0], "team/app", content)
				index := digest.FromBytes(apitest.EmptyIndex())
				f.Propose(fsm.PutManifest{
					Repo: "team/app", Digest: index, MediaType: oci.TypeOCIIndex, Body: apitest.EmptyIndex(), Tags: []oci.Tag{"1"},
				})

				upload := f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/", nil), 202, "").Header.Get("Location")
				relayed := f.Want(f.DoOn(f.Nodes[0], "POST", "/v2/team/app/blobs/uploads/", nil), 202, "").Header.Get("Location")

				var headers []string
				if how != "closed" {
					f.User("root")
					f.User("alice", "push:**", "delete:**")
					headers = []string{f.As("alice")}
				}

				f.Nodes[1].Log.Lag()
				change(f)

				path := strings.NewReplacer("UPLOAD", upload, "RELAYED", relayed).Replace(x.path)
				if path == x.path {
					path = "/v2/team/app" + path
				}
				path = strings.NewReplacer("BLOB", blob.String(), "INDEX", index.String()).Replace(path)

				var body []byte
				switch {
				case strings.Contains(path, "/manifests/2"):
					body, headers = apitest.EmptyIndex(), append(headers, "Content-Type: "+oci.TypeOCIIndex)
				case strings.Contains(path, "?digest="):
					body = content
				}

				got := f.DoOn(f.Nodes[1], x.method, path, body, headers...)
				want := 401
				if how == "given" {
					want = x.status
				}
				if got.StatusCode != want {
					t.Errorf("access change %q: %s %s = %d %s, want %d", how, x.method, x.path, got.StatusCode, got.Content, want)
				}
				if want == 401 && !strings.Contains(got.Header.Get("WWW-Authenticate"), `scope="repository:team/app:`) {
					t.Errorf("access change %q: challenge for %s %s = %q, want the scope of team/app",
						how, x.method, x.path, got.Header.Get("WWW-Authenticate"))
				}

				wantUnchanged(f, how, x.method+" "+x.path, how == "given", blob, index)
			}
		}
	})
}

// wantUnchanged checks that a refused request changed nothing.
func wantUnchanged(f *apitest.Fixture, how, what string, may bool, blob, index digest.Digest) {
	f.Helper()
	if may {
		return
	}
	tags, _, err := f.Nodes[0].State.Tags("team/app", "", 10)
	f.Must(tags, err)
	if _, err := f.Nodes[0].State.Manifest("team/app", index); len(tags) != 1 || tags[0] != "1" || err != nil {
		f.Errorf("%s: %s was refused, and the tags are %v, %v, want only the tag 1 and its manifest", how, what, tags, err)
	}
	if b, err := f.Nodes[0].State.BlobByDigest(blob); err != nil || b.Origin != f.Nodes[0].ID {
		f.Errorf("%s: %s was refused, and the blob is %+v, %v, want it unchanged", how, what, b, err)
	}
}

// If the caller lost only the right to pull the source of a mount, the source is treated as missing.
func TestMountTreatsARevokedSourceAsMissing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		blob := f.PushBlob(f.Nodes[0], "secret/app", apitest.RandomBytes(100))
		f.User("root")
		f.User("alice", "push:team/**", "pull:secret/**")
		f.Must(nil, f.Nodes[1].Log.AwaitLease(f.Context()))
		f.Nodes[1].Log.Lag()
		f.Propose(fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "pull", Pattern: "secret/**"}})
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/?mount="+blob.String()+"&from=secret/app", nil,
			f.As("alice")), 202, "")
	})
}

// If the caller lost the right to push, a mount is refused, even with the right to pull its source.
func TestMountIsRefusedAfterPushIsRevoked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		blob := f.PushBlob(f.Nodes[0], "base/app", apitest.RandomBytes(100))
		f.User("root")
		f.User("alice", "push:team/**", "pull:base/**")
		f.Must(nil, f.Nodes[1].Log.AwaitLease(f.Context()))
		f.Nodes[1].Log.Lag()
		f.Propose(fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "push", Pattern: "team/**"}})
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/?mount="+blob.String()+"&from=base/app", nil,
			f.As("alice")), 401, apierr.Unauthorized)
		f.Want(f.Do("HEAD", "/v2/team/app/blobs/"+blob.String(), nil, f.As("root")), 404, "")
	})
}

// The catalog is read from the latest state, so a lagging node refuses a caller that has since been removed.
func TestCatalogUsesLatestPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 3, nil)
		f.PushBlob(f.Nodes[0], "public/app", apitest.RandomBytes(100))
		f.User("root")
		f.User("alice")
		f.Grant("anonymous", "pull:public/**")
		alice := f.As("alice")
		lag := func(n *apitest.Node) { n.Log.Lag() }
		lag(f.Nodes[1])
		f.User("bob")
		f.Want(f.DoOn(f.Nodes[1], "GET", "/v2/_catalog", nil, alice), 200, "")
		lag(f.Nodes[2])
		f.Propose(fsm.DeletePrincipal{Name: "alice"})
		f.Want(f.DoOn(f.Nodes[2], "GET", "/v2/_catalog", nil, alice), 401, apierr.Unauthorized)
	})
}

// A node that relays a request tells its peer in a header how the request was authorized. That header must be ignored
// when a client sends it.
func TestClientsCantForgeRelayedAuthorization(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		f.User("root")
		f.User("alice", "push:**")
		content := apitest.RandomBytes(100)
		d := digest.FromBytes(content)
		alice := f.As("alice")
		upload := f.Want(f.DoOn(f.Nodes[0], "POST", "/v2/a/blobs/uploads/", nil, alice), 202, "").Header.Get("Location")
		f.Want(f.DoOn(f.Nodes[1], "PUT", upload+"?digest="+d.String(), content, alice,
			httpguard.HeaderVersion+": 1"), 201, "")
		f.Want(f.DoOn(f.Nodes[0], "POST", "/v2/a/blobs/uploads/?digest="+d.String(), content, alice,
			httpguard.HeaderVersion+": 1"), 201, "")
	})
}

// laggingLog makes readers wait for the latest state until open is closed.
type laggingLog apitest.BlockingLog

func (l *laggingLog) Current(ctx context.Context) error {
	l.Came.Add(1)
	<-l.Open
	return l.Log.Current(ctx)
}

// A queued call is authorized with the permissions that apply when it leaves the queue.
func TestWaitingCallsUseLatestPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		d, _ := f.PushImage(f.Nodes[0], "team/app", "t", "")
		f.User("root")
		f.User("alice", "pull:**", "push:**", "delete:team/app")

		log := &laggingLog{Log: f.Nodes[0].Log, Open: make(chan struct{})}
		f.Nodes[0].UseLog(log)
		call := func(path, body string) apitest.Answer {
			return f.Do("POST", "/api/v1"+path+"?repository=team/app", body, f.As("alice"))
		}

		var all sync.WaitGroup
		defer all.Wait()
		defer close(log.Open)
		for range 4 {
			all.Go(func() { call("/tag/set", `{"repository":"team/app","digest":"`+d.String()+`"}`) })
		}

		apitest.Eventually(t, func() error {
			if n := log.Came.Load(); n != 4 {
				return fmt.Errorf("%d calls are running, want 4", n)
			}
			return nil
		})

		all.Go(func() {
			f.Want(call("/repository/rename", `{"repository":"team/app","to":"other"}`), 403, apierr.Denied)
		})
		f.AwaitBusy(5)

		f.Must(log.Log.Propose(t.Context(),
			fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "push", Pattern: "**"}}))
	})
}

// revokingLog takes a grant away before it applies the first command.
type revokingLog struct {
	*apitest.Log
	once  sync.Once
	grant fsm.Grant
}

func (l *revokingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	l.once.Do(func() { _, _ = l.Log.Propose(ctx, fsm.DeleteGrant{Grant: l.grant}) })
	return l.Log.Propose(ctx, cmd)
}

// A rename fails if the permission to push to the new name is revoked just before the rename is applied.
func TestRenameUsesLatestPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.PushImage(f.Nodes[0], "team/app", "t", "")
		f.User("root")
		f.User("alice", "pull:team/**", "delete:team/**", "push:prod/**")
		log := &revokingLog{Log: f.Nodes[0].Log, grant: fsm.Grant{Subject: "alice", Right: "push", Pattern: "prod/**"}}
		f.Nodes[0].UseLog(log)
		f.Want(f.Do("POST", "/api/v1/repository/rename?repository=team/app", `{"repository":"team/app","to":"prod/app"}`,
			f.As("alice")), 401, apierr.Unauthorized)
	})
}

// A token for one repository can't rename it or restore it under another name, and can't list other repositories.
func TestTokenForOneRepositoryGivesNoAccessToOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		d, _ := f.PushImage(f.Nodes[0], "team/app", "t", "")
		f.User("root")
		f.User("alice", "push:**", "delete:**")

		const team, prod = "repository:team/app:*", "repository:prod/app:*"
		call := func(method, path, body string, scopes ...string) apitest.Answer {
			return f.Do(method, "/api/v1"+path, body, "Authorization: Bearer "+f.Token(f.Nodes[0], "alice", scopes...))
		}

		for _, path := range []string{"/repositories", "/trash", "/why?digest=" + d.String()} {
			f.Want(call("GET", path, "", team), 401, apierr.Unauthorized)
			f.Want(call("GET", path, "", "registry:catalog:*"), 200, "")
		}

		const names = `{"repository":"team/app","to":"prod/app"}`
		f.Want(call("POST", "/repository/rename?repository=team/app", names, team), 401, apierr.Unauthorized)
		f.Want(call("POST", "/repository/delete?repository=team/app", `{"repository":"team/app"}`, team), 200, "")
		f.Want(call("POST", "/repository/restore?repository=team/app", names, team), 401, apierr.Unauthorized)
		f.Want(call("POST", "/repository/restore?repository=team/app", names, team, prod), 200, "")
	})
}

// A request that began before the node had the latest state is checked again with the current permissions.
func TestRequestsAreReauthorizedAfterTheNodeCatchesUp(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		f.User("alice", "pull:a")
		n := f.Nodes[0]

		session := func() *httpguard.Session {
			r, err := http.NewRequestWithContext(t.Context(), "GET", n.URL+"/v2/a/manifests/1", nil)
			f.Must(r, err)
			r.Header.Set("Authorization", f.Basic("alice"))
			r.RemoteAddr = "127.0.0.1:1"
			x := &request.Info{Caller: auth.AnonymousCaller()}
			s, err := n.Access.Authorize(x, r, httpguard.Permission{Need: httpguard.Pull, Repo: "a"})
			f.Must(s, err)
			return s
		}

		early, other, cutOff := session(), session(), session()
		f.Must(n.Log.Propose(t.Context(), fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "pull", Pattern: "a"}}))

		n.Log.SetAlone(true)
		n.Log.ServeStale()
		if err := cutOff.Wait(t.Context(), propose.LatestOrStale); !errors.Is(err, httpguard.ErrLogin) {
			t.Errorf("Wait without a quorum after the revocation = %v, want ErrLogin", err)
		}
		n.Log.SetAlone(false)

		if err := other.Wait(t.Context(), propose.Latest); !errors.Is(err, httpguard.ErrLogin) {
			t.Errorf("Wait of the first request after the revocation = %v, want ErrLogin", err)
		}
		if err := early.Wait(t.Context(), propose.Latest); !errors.Is(err, httpguard.ErrLogin) {
			t.Errorf("Wait of the second request after the revocation = %v, want ErrLogin", err)
		}
	})
}
