package promises

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/pattern"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// addTeamRobot creates a robot that belongs to the owner's namespace.
func addTeamRobot(g *securedCluster, owner *testUser, name, granted string) *testUser {
	made := wantCall(g, 200, owner, client.AddRobot, robotWith(name, granted))
	return &testUser{name: name, secret: made.Secret}
}

// pushNew pushes a new image as root.
func (g *securedCluster) pushNew(repo, tag string) harness.Image {
	img := harness.NewImage(repo, tag, 10)
	g.Must(g.Nodes[0].As(g.root.basic()).Push(img))
	return img
}

func (g *securedCluster) wantStatus(status int, user *testUser, method, path string, headers ...string) {
	g.T.Helper()

	if _, _, err := g.Nodes[0].As(user.basic()).Want(status, method, path, nil, headers...); err != nil {
		g.T.Errorf("a request as %s didn't get the expected status: %v", user.name, err)
	}
}

func TestOwnersCannotStorePatternsThatAreCostlyToMatch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		wantCall(g, 200, g.root, client.SetOwnerLimits, client.OwnerLimitsChange{AllowHosts: []string{"ci.lan"}})
		addTeamRobot(g, owner, "team-ci", "push:team/**")

		for text, status := range map[string]int{
			"owner:team/sub/**": 403, "pull:team/**/app": 400, "pull:team/1/2/3/4/5/6/7/8": 400,
		} {
			wantCall(g, status, owner, client.AddGrant, grant("group:qa", text))
			wantCall(g, status, owner, client.AddRobot, robotWith("team-new", text))
		}
		wantCall(g, 403, owner, client.AddGrant, grant(owner.name, "pull:team/app"))
		wantCall(g, 200, g.root, client.AddGrant, grant("group:leads", "owner:team/**"))
		wantCall(g, 403, owner, client.RevokeGrant, grant("group:leads", "owner:team/**"))
		wantCall(g, 400, g.root, client.AddGrant, grant("group:qa", "owner:team/a/b/c/**"))
		wantCall(g, 400, g.root, client.AddRobot, robotWith("deep", "owner:team/a/b/c/**"))

		wantCall(g, 400, owner, client.AddGrant, grant("group:qa", "pull:team/*a*"))
		for i := range 10 {
			wantCall(g, 200, owner, client.AddGrant, grant("group:qa", fmt.Sprint("pull:team/*/*", i)))
		}
		wantCall(g, 409, owner, client.AddGrant, grant("authenticated", "pull:team/*"))
		wantCall(g, 200, owner, client.AddGrant, grant("team-ci", "pull:team/*"))

		nested := client.Policy{Namespace: "team/sub", Pattern: "team/sub/**", KeepLast: 1}
		wantCall(g, 403, owner, client.SetPolicy, nested)
		wantCall(g, 403, owner, client.AddRobot, client.RobotRequest{Name: "team-sub-ci", Namespace: "team/sub"})
		wantCall(g, 200, g.root, client.AddGrant, grant("group:sub", "owner:team/sub/**"))
		wantCall(g, 200, owner, client.SetPolicy, nested)

		// Add two tag patterns in separate requests. Each is within the limit on pattern cost, but the second must be
		// refused, because the limit applies to the whole policy.
		half := "*" + strings.Repeat("?", 40)
		wantCall(g, 200, owner, client.SetPolicy, client.Policy{Pattern: "team/**", Immutable: []string{half}})
		wantCall(g, 400, owner, client.SetPolicy, client.Policy{Pattern: "team/**", KeepTags: []string{half}})

		for text, status := range map[string]int{half: 200, half + half: 400} {
			name := fmt.Sprint("team-", status)
			wantCall(g, status, owner, client.AddTrustRule, client.TrustRequest{Rule: client.TrustRule{
				Name: name, Robot: "team-ci", Issuer: "https://ci.lan", Audience: "pier", Claims: []string{"sub=" + text},
			}})
			wantCall(g, status, owner, client.AddWebhook, client.WebhookRequest{
				Name: name, URL: new("http://ci.lan"), Registry: new("pier.lan"), Tags: &[]string{text},
			})
			g.wantStatus(status, owner, "GET", client.Prefix+"/events?tag="+text)
		}
	})
}

func TestExistingPatternsOverTheCostLimitKeepWorking(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		reader := g.user("reader")

		costly := fsm.Policy{Pattern: "team/**", Immutable: pattern.NewTagList("*" + strings.Repeat("?", 100))}
		for _, cmd := range []fsm.Command{
			fsm.PutDelegatedGrant{Grant: fsm.Grant{Subject: reader.name, Right: "pull", Pattern: "team/**/app"}},
			fsm.EditPolicy{Namespace: "team", Put: fsm.PutPolicy{Policy: costly}},
		} {
			_, err := g.Nodes[0].Images().Log.Propose(t.Context(), propose.Internal("an old version"), cmd)
			g.Must(err)
		}

		g.wantTags(200, "Authorization", reader.basic())
		wantCall(g, 200, owner, client.SetPolicy, client.Policy{Pattern: "team/**", KeepLast: 5})

		findings := fmt.Sprint(wantCall(g, 200, g.root, client.Diagnose, client.None{}))
		if !strings.Contains(findings, "reader pull team/**/app") || !strings.Contains(findings, "policy team/** in team") {
			t.Errorf("the doctor's findings = %s, want them to name the costly grant and the costly policy", findings)
		}

		wantCall(g, 200, owner, client.RemovePolicy, client.PolicyKey{Pattern: "team/**"})
	})
}

func TestOwnersCannotRemoveTagsThatOthersMadeImmutable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		wantCall(g, 200, g.root, client.SetPolicy, client.Policy{Pattern: "**", Immutable: []string{"v*"}})
		wantCall(g, 200, owner, client.SetPolicy, client.Policy{Pattern: "team/**", Immutable: []string{"own"}})

		deputy := g.user("deputy", "delete:**")
		wantCall(g, 200, owner, client.AddGrant, grant(deputy.name, "admin:team/**"))

		for _, user := range []*testUser{owner, deputy, addTeamRobot(g, owner, "team-tool", "owner:team/**")} {
			repo := "team/" + user.name
			release := g.pushNew(repo, "v1").Digest.String()

			g.wantStatus(403, user, "DELETE", "/v2/"+repo+"/manifests/v1")
			g.wantStatus(403, user, "DELETE", "/v2/"+repo+"/manifests/"+release)
			wantCall(g, 403, user, client.Purge, client.PurgeRequest{Repository: repo, Digest: release})
			wantCall(g, 403, user, client.DeleteRepository, client.RepositoryName{Repository: repo})
			wantCall(g, 403, user, client.RenameRepository, client.RepositoryRequest{Repository: repo, To: "team/old"})

			preview, _, err := g.Nodes[0].As(user.basic()).Want(200, "GET", "/api/v1/images/preview?repository="+repo, nil)
			if !strings.Contains(string(preview), `"locked":true`) {
				t.Errorf("deletion preview for %s = %s, %v, want it to be marked as locked", user.name, preview, err)
			}

			g.wantStatus(202, user, "DELETE", "/v2/"+repo+"/manifests/"+g.pushNew(repo, "own").Digest.String())
		}

		g.wantStatus(202, g.robot("trusted", "admin:team/**"), "DELETE", "/v2/team/olga/manifests/v1")

		g.pushNew("team/sub/app", "own")
		g.wantStatus(403, g.robot("inner", "owner:team/sub/**"), "DELETE", "/v2/team/sub/app/manifests/own")
		g.wantStatus(202, owner, "DELETE", "/v2/team/sub/app/manifests/own")
	})
}

func TestOwnersCannotLiftSignatureRules(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		wantCall(g, 200, g.root, client.AddSigner, client.Signer{Name: "release", Keys: []string{cosign.NewKey().Public()}})

		for repo, author := range map[string]*testUser{"team/imposed": g.root, "team/own": owner} {
			g.pushNew(repo, "1")
			wantCall(g, 200, author, client.SetPolicy, client.Policy{Pattern: repo, Signers: []string{"release"}})
		}

		production := g.robot("production", "pull:**")
		member := g.user("member")
		ci := addTeamRobot(g, owner, "team-ci", "pull:team/**")

		for _, row := range []struct {
			subject, right string
			puller         *testUser
			imposed, own   int
		}{
			{"production", "push", production, 403, 200},
			{"production", "scan", production, 403, 200},
			{"production", "owner", production, 403, 200},
			{"authenticated", "push", production, 403, 403},
			{"authenticated", "push", member, 403, 403},
			{"authenticated", "push", ci, 403, 403},
			{"member", "push", member, 200, 200},
			{"team-ci", "push", ci, 200, 200},
		} {
			granted := grant(row.subject, row.right+":team/**")
			wantCall(g, 200, owner, client.AddGrant, granted)
			g.wantStatus(row.imposed, row.puller, "GET", "/v2/team/imposed/manifests/1", model.HeaderScan, "true")
			g.wantStatus(row.own, row.puller, "GET", "/v2/team/own/manifests/1", model.HeaderScan, "true")
			wantCall(g, 200, owner, client.RevokeGrant, granted)
		}

		wantCall(g, 200, g.root, client.AddGrant, grant("production", "push:team/**"))
		g.wantStatus(200, production, "GET", "/v2/team/imposed/manifests/1")
	})
}

func TestTeamSharesOneLimitOnConcurrentCalls(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		neighbor := g.user("neighbor", "owner:other/**")
		wantCall(g, 200, owner, client.AddGrant, grant(neighbor.name, "owner:team/**"))
		wantCall(g, 200, g.root, client.AddGrant, grant(g.root.name, "owner:team/**"))

		var hanging atomic.Int64
		release := make(chan struct{})
		receiver := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			hanging.Add(1)
			<-release
		})}
		defer func() { _ = receiver.Close() }()

		listener, err := g.Net.Of("receiver").Listen("127.0.0.1:0")
		g.Must(err)
		go func() { _ = receiver.Serve(listener) }()
		host := listener.Addr().String()

		wantCall(g, 200, g.root, client.SetOwnerLimits, client.OwnerLimitsChange{AllowHosts: []string{host}})
		wantCall(g, 200, owner, client.AddWebhook, client.WebhookRequest{
			Name: "team-hook", URL: new("http://" + host), Registry: new("pier.lan"),
		})

		team := []*testUser{owner}
		for i := range 40 {
			team = append(team, addTeamRobot(g, owner, fmt.Sprint("team-", i), "owner:team/**"))
		}

		var calls sync.WaitGroup
		for _, user := range team {
			calls.Go(func() {
				_, _, _ = g.Nodes[0].As(user.basic()).Do("POST", "/api/v1/webhook/test", []byte(`{"name":"team-hook"}`))
			})
		}
		time.Sleep(time.Second)

		// While one webhook test hangs, other admin calls must complete without queuing behind it. If they queued, the
		// webhook test would time out and a second one would start, which the count below detects.
		wantCall(g, 200, neighbor, client.ListAccess, client.None{})
		wantCall(g, 200, owner, client.ListAccess, client.None{})
		wantCall(g, 200, g.root, client.ChangePrincipal, client.PrincipalChange{Name: "team-1", Disabled: new(true)})
		time.Sleep(time.Second)

		if got := hanging.Load(); got != 1 {
			t.Errorf("the team has started %d webhook tests, want 1", got)
		}

		close(release)
		calls.Wait()
	})
}

func TestTeamsInUseListsAreLimitedAndProtectOnlyItsImages(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		wantCall(g, 200, g.root, client.SetPolicy, client.Policy{Pattern: "**", KeepUntagged: "1h"})

		running := g.pushNew("team/app", "running")
		garbage := g.pushNew("other/app", "old")
		g.pushNew("team/app", "running")
		g.pushNew("other/app", "old")

		cluster := client.InUseRequest{Images: []string{"team/app@" + running.Digest.String()}}
		for i := range 20_000 {
			repo := fmt.Sprintf("team/a-service-with-a-rather-long-name-%d", i)
			d := digest.FromString(repo)
			cluster.Images = append(cluster.Images, repo+":"+d.Encoded()[:40], repo+"@"+d.String())
		}

		for i, status := range []int{200, 200, 413} {
			wantCall(g, status, addTeamRobot(g, owner, fmt.Sprint("team-", i), "report:team/**"), client.SetInUse, cluster)
		}

		// The team's untagged image doesn't keep an administrator from collecting garbage elsewhere.
		wantCall(g, 200, g.root, client.Collect, client.CollectRequest{})
		g.wantStatus(200, g.root, "GET", "/v2/team/app/manifests/"+running.Digest.String())
		g.wantStatus(404, g.root, "GET", "/v2/other/app/manifests/"+garbage.Digest.String())

		// Removing a team's robot frees the space of its in-use list, and leaves no tombstone.
		wantCall(g, 200, owner, client.RemovePrincipal, client.RemovalRequest{Name: "team-0"})
		wantCall(g, 200, owner, client.SetInUse, client.InUseRequest{Images: cluster.Images[:1]})
		if tombstones, err := g.Nodes[0].State().Documents(fsm.KindRemoved); len(tombstones) > 0 || err != nil {
			t.Errorf("tombstones after removing a team's robot = %v, %v, want none", tombstones, err)
		}
	})
}
