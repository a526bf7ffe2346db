package promises

import (
	"net/http"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/oidc"
	"pier/test/kit/tier"
)

// startCIIssuer starts an OIDC issuer. job creates a robot with a grant, and with a trust rule for the issuer's ID
// tokens. stop makes the issuer unreachable.
func (g *securedCluster) startCIIssuer() (job func(robot, granted string) *testUser, stop func()) {
	g.T.Helper()
	lis, err := g.Net.Of("issuer").Listen("127.0.0.1:0")
	g.Must(err)
	issuer := oidc.Serve(g.T, lis, nil)
	return func(robot, granted string) *testUser {
		g.T.Helper()
		admin := g.Nodes[0].Control()
		_, err := client.AddRobot.Do(g.T.Context(), admin,
			client.RobotRequest{Name: robot, NoSecret: true, Grants: []client.Grant{grant(robot, granted)}})
		g.Must(err)
		g.Must(client.AddTrustRule.Run(g.T.Context(), admin, client.TrustRequest{Rule: client.TrustRule{
			Name: robot, Robot: robot, Issuer: issuer.Issuer(), Audience: "registry", Claims: []string{"sub=repo:team/app:*"},
		}}))
		return &testUser{
			name: robot, secret: issuer.Token(time.Now(), map[string]any{"exp": time.Now().Add(time.Hour).Unix()}),
		}
	}, func() { issuer.Down(true) }
}

// A CI job can log in at every node with its ID token. A node that has the issuer's keys accepts it even without the
// issuer and the other nodes. When the trust rule is removed, all nodes refuse the job.
func TestCIJobsLogInAtEveryNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := startSecured(t)
		robot, stop := g.startCIIssuer()
		job := robot("ci", "push:team/**").basic()
		img := harness.NewImage("team/app", "job", 100<<10)

		for _, x := range g.Nodes {
			g.Eventually(x.Name+" knows the rule", func() bool {
				resp, _, err := x.Do("GET", "/v2/", nil, "Authorization", job)
				return err == nil && resp.StatusCode == http.StatusOK
			})
		}

		g.Must(g.Nodes[0].As(job).Push(img))
		for _, x := range g.Nodes {
			g.Must(x.As(job).Pull(img))
		}

		last := g.Nodes[2]
		g.Eventually("the last node has all blobs of the image", func() bool {
			for d := range img.Blobs {
				if !last.Holds(d) {
					return false
				}
			}
			return true
		})

		stop()
		g.Nodes[1].Stop()
		g.Must(g.Nodes[2].As(job).Pull(img))
		g.Must(g.Nodes[0].As(job).Push(harness.NewImage("team/app", "more", 1000)))

		g.Nodes[0].Stop()
		g.Must(last.As(job).PullDigests(img))

		g.Nodes[0].Start()
		g.Nodes[1].Start()
		g.WaitReady()

		g.Must(client.RemoveTrustRule.Run(t.Context(), g.Nodes[1].Control(), client.NameRequest{Name: "ci"}))
		for _, x := range g.Nodes {
			g.Eventually(x.Name+" refuses the job", func() bool {
				resp, _, err := x.Do("GET", "/v2/", nil, "Authorization", job)
				return err == nil && resp.StatusCode == http.StatusUnauthorized
			})
		}
	})
}

// A kubelet's credential provider sends an ID token with every pull, even for a namespace that has no robot.
func TestRejectedIDTokenPullsPublicImages(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := enableAccessControl(t, harness.Start(t, 1), nil)
		node := g.Nodes[0]
		g.Must(client.AddGrant.Run(t.Context(), node.Control(), grant("anonymous", "pull:public/**")))

		robot, _ := g.startCIIssuer()
		pod := &testUser{name: "other", secret: robot("ci", "pull:team/**").secret}
		wantStatus := func(user *testUser, scope string, want int) {
			t.Helper()
			_, _, err := node.Want(want, "GET", "/token?scope="+scope, nil, "Authorization", user.basic())
			g.Must(err)
		}

		// If these pulls counted as password guesses, the later requests would get status 429.
		for range 100 {
			wantStatus(pod, "repository:public/base:pull", http.StatusOK)
		}

		wantStatus(pod, "repository:team/app:pull", http.StatusUnauthorized)
		wantStatus(pod, "repository:public/base:pull,push", http.StatusUnauthorized)
		wantStatus(pod, "", http.StatusUnauthorized)
		wantStatus(&testUser{name: "other", secret: "wrong"}, "repository:public/base:pull", http.StatusUnauthorized)
	})
}
