package api

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/fsm"
)

// A change is checked with the latest permissions. It is refused if the caller was removed or the registry was closed,
// even if the node hasn't seen that yet. An unrelated change of the permissions makes no difference.
func TestChangesUseLatestPermissions(t *testing.T) {
	t.Parallel()
	requests := []struct {
		method, path string
		status       int // for a caller that still has the right
	}{
		{"PUT", "/manifests/2", 201}, {"DELETE", "/manifests/1", 202}, {"DELETE", "/manifests/INDEX", 202},
		{"DELETE", "/blobs/BLOB", 202},
		{"PUT", "UPLOAD?digest=BLOB", 201}, {"PUT", "RELAYED?digest=BLOB", 201},
		{"POST", "/blobs/uploads/?mount=BLOB&from=team/app", 201},
		{"POST", "/blobs/uploads/?digest=BLOB", 201},
	}
	for how, change := range map[string]func(f *fixture){
		"taken":  func(f *fixture) { f.must(f.nodes[0].log.Propose(f.Context(), fsm.DeletePrincipal{Name: "alice"})) },
		"closed": func(f *fixture) { f.user("root") },
		"given":  func(f *fixture) { f.user("bob", "pull:**") },
	} {
		for _, x := range requests {
			f := withAccess(t, 2, nil)
			content := randomBytes(100)
			blob := f.pushBlob(f.nodes[0], "team/app", content)
			index := digest.FromBytes(emptyIndex())
			f.must(f.nodes[0].log.Propose(f.Context(), fsm.PutManifest{
				Repo: "team/app", Digest: index, MediaType: fsm.TypeOCIIndex, Body: emptyIndex(), Tags: []fsm.Tag{"1"},
			}))
			upload := f.want(f.doOn(f.nodes[1], "POST", "/v2/team/app/blobs/uploads/", nil), 202, "").Header.Get("Location")
			relayed := f.want(f.doOn(f.nodes[0], "POST", "/v2/team/app/blobs/uploads/", nil), 202, "").Header.Get("Location")
			var headers []string
			if how != "closed" {
				f.user("root")
				f.user("alice", "push:**", "delete:**")
				headers = []string{"Authorization: " + basic(f, "alice")}
			}
			f.nodes[1].log.set(func(l *nodeLog) { l.lagging = true })
			change(f)
			path := strings.NewReplacer("UPLOAD", upload, "RELAYED", relayed).Replace(x.path)
			if path == x.path {
				path = "/v2/team/app" + path
			}
			path = strings.NewReplacer("BLOB", blob.String(), "INDEX", index.String()).Replace(path)
			var body []byte
			switch {
			case strings.Contains(path, "/manifests/2"):
				body, headers = emptyIndex(), append(headers, "Content-Type: "+fsm.TypeOCIIndex)
			case strings.Contains(path, "?digest="):
				body = content
			}
			got := f.doOn(f.nodes[1], x.method, path, body, headers...)
			want := 401
			if how == "given" {
				want = x.status
			}
			if got.StatusCode != want {
				t.Errorf("%s: %s %s: %d %s", how, x.method, x.path, got.StatusCode, got.body)
			}
			if want == 401 && !strings.Contains(got.Header.Get("WWW-Authenticate"), `scope="repository:team/app:`) {
				t.Errorf("%s: %s %s: the challenge lacks the scope: %q", how, x.method, x.path, got.Header.Get("WWW-Authenticate"))
			}
			f.unchanged(how, x.method+" "+x.path, how == "given", blob, index)
		}
	}
}

// unchanged checks that a refused request changed nothing.
func (f *fixture) unchanged(how, what string, may bool, blob, index digest.Digest) {
	f.Helper()
	if may {
		return
	}
	tags, _, err := f.nodes[0].state.Tags("team/app", "", 10)
	f.must(tags, err)
	if _, err := f.nodes[0].state.Manifest("team/app", index); len(tags) != 1 || tags[0] != "1" || err != nil {
		f.Errorf("%s: %s was refused, and the tags are %v, %v", how, what, tags, err)
	}
	if b, err := f.nodes[0].state.BlobByDigest(blob); err != nil || b.Origin != f.nodes[0].id {
		f.Errorf("%s: %s was refused, and the blob is %+v, %v", how, what, b, err)
	}
}

// If the caller lost only the right to pull the source of a mount, the source is treated as missing.
func TestMountAfterSourceIsRevoked(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 2, nil)
	blob := f.pushBlob(f.nodes[0], "secret/app", randomBytes(100))
	f.user("root")
	f.user("alice", "push:team/**", "pull:secret/**")
	f.nodes[1].log.set(func(l *nodeLog) { l.lagging = true })
	f.must(f.nodes[0].log.Propose(f.Context(),
		fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "pull", Pattern: "secret/**"}}))
	f.want(f.doOn(f.nodes[1], "POST", "/v2/team/app/blobs/uploads/?mount="+blob.String()+"&from=secret/app", nil,
		"Authorization: "+basic(f, "alice")), 202, "")
}

// If the caller lost the right to push, a mount is refused, even with the right to pull its source.
func TestMountWithoutPushingNow(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 2, nil)
	blob := f.pushBlob(f.nodes[0], "base/app", randomBytes(100))
	f.user("root")
	f.user("alice", "push:team/**", "pull:base/**")
	f.nodes[1].log.set(func(l *nodeLog) { l.lagging = true })
	f.must(f.nodes[0].log.Propose(f.Context(),
		fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "push", Pattern: "team/**"}}))
	f.want(f.doOn(f.nodes[1], "POST", "/v2/team/app/blobs/uploads/?mount="+blob.String()+"&from=base/app", nil,
		"Authorization: "+basic(f, "alice")), 401, apierr.Unauthorized)
	f.want(f.do("HEAD", "/v2/team/app/blobs/"+blob.String(), nil, "Authorization: "+basic(f, "root")), 404, "")
}

// A list shows the state at the time of reading, and is refused to a caller that was removed meanwhile.
func TestCatalogOfALaterState(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 3, nil)
	f.pushBlob(f.nodes[0], "public/app", randomBytes(100))
	f.user("root")
	f.user("alice")
	f.grant("anonymous", "pull:public/**")
	alice := "Authorization: " + basic(f, "alice")
	lag := func(n *testNode) { n.log.set(func(l *nodeLog) { l.lagging = true }) }
	lag(f.nodes[1])
	f.user("bob")
	f.want(f.doOn(f.nodes[1], "GET", "/v2/_catalog", nil, alice), 200, "")
	lag(f.nodes[2])
	f.must(f.nodes[0].log.Propose(f.Context(), fsm.DeletePrincipal{Name: "alice"}))
	f.want(f.doOn(f.nodes[2], "GET", "/v2/_catalog", nil, alice), 401, apierr.Unauthorized)
}

// Only peers can say how a request was authorized. The header is ignored in requests of clients.
func TestClientsCantForgeRelayedAuthorization(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 2, nil)
	f.user("root")
	f.user("alice", "push:**")
	content := randomBytes(100)
	d := digest.FromBytes(content)
	alice := "Authorization: " + basic(f, "alice")
	upload := f.want(f.doOn(f.nodes[0], "POST", "/v2/a/blobs/uploads/", nil, alice), 202, "").Header.Get("Location")
	f.want(f.doOn(f.nodes[1], "PUT", upload+"?digest="+d.String(), content, alice, access.HeaderVersion+": 1"), 201, "")
	f.want(f.doOn(f.nodes[0], "POST", "/v2/a/blobs/uploads/?digest="+d.String(), content, alice,
		access.HeaderVersion+": 1"), 201, "")
}

// A robot is added with all of its grants or not at all. After a failure its name is still free.
func TestRobotsComeWhole(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	root := "Authorization: " + basic(f, "root")
	for _, bad := range []string{
		`{"right":"fly","pattern":"a"}`, `{"right":"pull","pattern":"A"}`, `{"right":"pull","pattern":""}`,
	} {
		f.want(f.do("POST", "/api/v1/access/robot/add",
			[]byte(`{"name":"ci","grants":[{"right":"pull","pattern":"a"},`+bad+`]}`), root), 400, apierr.Invalid)
	}
	f.want(f.do("POST", "/api/v1/access/robot/add",
		[]byte(`{"name":"ci","grants":[{"right":"pull","pattern":"a"},{"right":"push","pattern":"b"}]}`), root), 200, "")
	a, err := f.nodes[0].state.Access()
	f.must(a, err)
	if len(a.Grants) != 3 || len(a.Principals) != 2 {
		t.Errorf("%+v", a)
	}
}

// Only a Session may propose commands, because it checks them with the current permissions.
func TestOnlySessionsPropose(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("*/*.go")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if name != "access/log.go" && !strings.HasSuffix(name, "_test.go") &&
			strings.Contains(string(text), "log.Propose(") {
			t.Errorf("%s proposes without a session", name)
		}
	}
}

// laggingLog makes readers wait for the latest state until open is closed.
type laggingLog blockingLog

func (l *laggingLog) Current(ctx context.Context) error {
	l.came.Add(1)
	<-l.open
	return l.nodeLog.Current(ctx)
}

// A call that waits for others is decided by the permissions that hold when its turn comes.
func TestWaitingCallsUseLatestPermissions(t *testing.T) {
	f := withAccess(t, 1, nil)
	d, _ := f.pushImage(f.nodes[0], "team/app", "t", "")
	f.user("root")
	f.user("alice", "pull:**", "push:**", "delete:team/app")
	log := &laggingLog{nodeLog: f.nodes[0].log, open: make(chan struct{})}
	f.renew(f.nodes[0], f.nodes[0].blobs, log)
	call := func(path, body string) answer {
		return f.do("POST", "/api/v1"+path+"?repository=team/app", body, "Authorization: "+basic(f, "alice"))
	}
	var all sync.WaitGroup
	defer all.Wait()
	defer close(log.open)
	for range 4 {
		all.Go(func() { call("/tag/set", `{"repository":"team/app","digest":"`+d.String()+`"}`) })
	}
	eventually(t, func() error {
		if n := log.came.Load(); n != 4 {
			return fmt.Errorf("%d calls have their turn", n)
		}
		return nil
	})
	all.Go(func() {
		f.want(call("/repository/rename", `{"repository":"team/app","to":"other"}`), 403, apierr.Denied)
	})
	f.awaitBusy(5)
	f.must(log.nodeLog.Propose(t.Context(),
		fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "push", Pattern: "**"}}))
}

// revokingLog takes a grant away before it applies the first command.
type revokingLog struct {
	*nodeLog
	once  sync.Once
	grant fsm.Grant
}

func (l *revokingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error) {
	l.once.Do(func() { _, _ = l.nodeLog.Propose(ctx, fsm.DeleteGrant{Grant: l.grant}) })
	return l.nodeLog.Propose(ctx, cmd)
}

// The right to push to a repository's new name is needed as long as the right to delete the old one.
func TestRenameUsesLatestPermissions(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.pushImage(f.nodes[0], "team/app", "t", "")
	f.user("root")
	f.user("alice", "pull:team/**", "delete:team/**", "push:prod/**")
	log := &revokingLog{nodeLog: f.nodes[0].log, grant: fsm.Grant{Subject: "alice", Right: "push", Pattern: "prod/**"}}
	f.renew(f.nodes[0], f.nodes[0].blobs, log)
	f.want(f.do("POST", "/api/v1/repository/rename?repository=team/app", `{"repository":"team/app","to":"prod/app"}`,
		"Authorization: "+basic(f, "alice")), 401, apierr.Unauthorized)
}

// replacingLog deletes a blob and uploads it again before it applies the first command.
type replacingLog struct {
	*nodeLog
	once sync.Once
	blob fsm.LinkBlob
	came int
}

func (l *replacingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error) {
	l.came++
	l.once.Do(func() {
		_, _ = l.nodeLog.Propose(ctx, fsm.DeleteBlob{Repo: l.blob.Repo, Digest: l.blob.Digest})
		_, _ = l.nodeLog.Propose(ctx, l.blob)
	})
	return l.nodeLog.Propose(ctx, cmd)
}

func TestReplacedBlobDuringAPush(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	n, layer := f.nodes[0], []byte("layer")
	blob := fsm.LinkBlob{Repo: "a", Digest: f.pushBlob(n, "a", layer), Size: int64(len(layer)), Origin: n.cfg.ID}
	log := &replacingLog{nodeLog: n.log, blob: blob}
	f.renew(n, n.blobs, log)
	f.want(f.do("PUT", "/v2/a/manifests/x", image("", layer), typeManifest), 201, "")
	if log.came != 2 {
		t.Errorf("the manifest was proposed %d times", log.came)
	}
}

// A token for one repository gives it no other name, and shows nothing of other repositories.
func TestTokenForOneRepository(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	d, _ := f.pushImage(f.nodes[0], "team/app", "t", "")
	f.user("root")
	f.user("alice", "push:**", "delete:**")
	const team, prod = "repository:team/app:*", "repository:prod/app:*"
	call := func(method, path, body string, scopes ...string) answer {
		return f.do(method, "/api/v1"+path, body, "Authorization: Bearer "+f.token(f.nodes[0], "alice", scopes...))
	}
	for _, path := range []string{"/repositories", "/trash", "/why?digest=" + d.String()} {
		f.want(call("GET", path, "", team), 401, apierr.Unauthorized)
		f.want(call("GET", path, "", "registry:catalog:*"), 200, "")
	}
	const names = `{"repository":"team/app","to":"prod/app"}`
	f.want(call("POST", "/repository/rename?repository=team/app", names, team), 401, apierr.Unauthorized)
	f.want(call("POST", "/repository/delete?repository=team/app", `{"repository":"team/app"}`, team), 200, "")
	f.want(call("POST", "/repository/restore?repository=team/app", names, team), 401, apierr.Unauthorized)
	f.want(call("POST", "/repository/restore?repository=team/app", names, team, prod), 200, "")
}
