package promises

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/oidc"
)

// idTokenLife is short, so that a test sees several renewals.
const idTokenLife = 20 * time.Second

// firm is a cluster whose users log in at a Company, and may pull everything.
type firm struct {
	*harness.Cluster
	company *oidc.Company
}

func startFirm(c *harness.Cluster) firm {
	lis, err := c.Net.Of("issuer").Listen("127.0.0.1:0")
	c.Must(err)

	f := firm{Cluster: c, company: oidc.NewCompany(c.T, lis)}
	f.company.Behave(oidc.Behavior{TokenLife: idTokenLife})

	ctx, admin := c.T.Context(), c.Nodes[0].Control()
	c.Must(client.AddUser.Run(ctx, admin, client.UserRequest{Name: "root", Password: "root's own"}))
	c.Must(client.AddProvider.Run(ctx, admin, client.ProviderRequest{Provider: apitest.ProviderOf(f.company)}))
	c.Must(client.AddGrant.Run(ctx, admin, client.Grant{Subject: "authenticated", Right: "pull", Pattern: "**"}))
	return f
}

func (f firm) remote(x *harness.Node, login client.Login, warn func(string)) *client.Client {
	return client.New(client.Options{Server: x.URL(), Dial: f.DialContext, Login: login, Warn: warn})
}

func (f firm) logIn(name string) client.Login {
	f.company.Employ(name)
	login, err := f.remote(f.Nodes[0], client.Login{}, nil).FinishLogin(f.T.Context(), apitest.CodeOf(name))
	f.Must(err)
	return login
}

// hire logs a user in, and returns a personal token of that user.
func (f firm) hire(name string) client.PersonalToken {
	api := f.remote(f.Nodes[0], f.logIn(name), nil)
	token, err := client.AddToken.Do(f.T.Context(), api, client.TokenRequest{Name: "a"})
	f.Must(err)
	return token
}

func accepts(x *harness.Node, name, secret string) bool {
	_, _, err := x.As(ociclient.Basic(name, secret)).Want(http.StatusOK, http.MethodGet, "/v2/", nil)
	return err == nil
}

func (f firm) wantAccepted(when string, want bool, token client.PersonalToken, nodes ...*harness.Node) {
	f.T.Helper()

	for _, x := range nodes {
		if got := accepts(x, token.User, token.Secret); got != want {
			f.T.Errorf("%s, %s accepts the token of %s: %t, want %t", when, x.Name, token.User, got, want)
		}
	}
}

func (f firm) renewalFindings() string {
	findings, err := client.Diagnose.Do(f.T.Context(), f.Nodes[0].Control(), client.None{})
	f.Must(err)

	var messages []string
	for _, finding := range findings {
		if finding.Check.Kind() == client.RenewalsCheck {
			messages = append(messages, finding.Message)
		}
	}
	return strings.Join(messages, "\n")
}

// The provider has rotated a refresh token when the leader that has asked for it is deposed or stopped.
func TestRotatedRefreshTokenSurvivesAChangeOfLeader(t *testing.T) {
	for name, depose := range map[string]func(firm, *harness.Node){
		"cut off": func(f firm, leader *harness.Node) {
			cutOff(f.Cluster, leader)
			time.Sleep(30 * time.Second)
			f.Net.Heal()
		},
		"restarted": func(_ firm, leader *harness.Node) {
			leader.Stop()
			leader.Start()
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			f := startFirm(harness.Start(t, 3))
			carol := f.hire("carol")

			rotated := make(chan struct{})
			announce := sync.OnceFunc(func() { close(rotated) })
			f.company.Behave(oidc.Behavior{TokenLife: idTokenLife, AfterRotation: func() {
				announce()
				time.Sleep(time.Second)
			}})

			<-rotated
			depose(f, f.Leader())
			f.WaitReady()
			time.Sleep(90 * time.Second)
			f.wantAccepted("after the change of leader", true, carol, f.Nodes...)

			f.company.Dismiss("carol")
			time.Sleep(2 * idTokenLife)
			f.wantAccepted("after the dismissal", false, carol, f.Nodes...)
		})
	}
}

func TestRestoredClusterLeavesTheRefreshTokensAlone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := startFirm(harness.Start(t, 1))
		carol, dave := f.hire("carol"), f.hire("dave")
		f.company.Dismiss("dave")
		time.Sleep(2 * idTokenLife)

		backUpForRestores(f.Cluster)()
		refreshes := f.company.Refreshes()
		f.Nodes[0].Start()
		f.WaitReady()
		time.Sleep(2 * time.Minute)

		if got := f.company.Refreshes() - refreshes; got != 0 {
			t.Errorf("the restored cluster has used refresh tokens %d times, want never", got)
		}
		f.wantAccepted("after the restore", true, carol, f.Nodes...)
		f.wantAccepted("after the restore", false, dave, f.Nodes...)
		if got := f.renewalFindings(); !strings.Contains(got, "(1), such as carol, will be suspended") {
			t.Errorf("the doctor says %q, want it to announce carol's suspension", got)
		}

		f.logIn("carol")
		if got := f.renewalFindings(); got != "" {
			t.Errorf("after a login, the doctor says %q, want nothing", got)
		}
	})
}

func TestLogoutHoldsOnACutOffNodeWhenItReturns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := startFirm(harness.Start(t, 3))
		ended, other := f.logIn("carol"), f.logIn("carol")
		f.Quiesce()

		leader, x := f.Leader(), f.Follower()
		cutOff(f.Cluster, x)
		api := f.remote(leader, client.Login{}, nil)
		f.Must(client.LogOut.Run(t.Context(), api, client.LogoutRequest{Token: ended.Token}))

		stillWorks := accepts(x, "carol", ended.Token) || accepts(leader, "carol", ended.Token)
		if stillWorks || !accepts(leader, "carol", other.Token) {
			t.Error("after the logout, a node accepts its token, or the other session has ended; want neither")
		}
		f.Net.Heal()
	})
}

func TestLogoutsAndRenewalsBeginWithTheFinalization(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := startFirm(startPreviousVersion(t, 1))
		x := f.Nodes[0]
		carol, session := f.hire("carol"), f.logIn("carol")

		var warnings []string
		logOut := func() {
			api := f.remote(x, client.Login{}, func(text string) { warnings = append(warnings, text) })
			f.Must(client.LogOut.Run(t.Context(), api, client.LogoutRequest{Token: session.Token}))
		}

		logOut()
		if len(warnings) != 1 || time.Until(carol.Expires) < 29*24*time.Hour {
			t.Errorf("before the upgrade, a logout warns %q and a token expires at %v, want a warning and 30 days",
				warnings, carol.Expires)
		}

		restartWithLevel(f.Cluster, 6, x)
		f.Must(client.FinalizeUpgrade.Run(t.Context(), x.Control(), client.None{}))

		logOut()
		if accepts(x, "carol", session.Token) {
			t.Error("a session from before the upgrade works after its logout, want a refusal")
		}
		f.wantAccepted("after the upgrade", true, carol, x)
		if got := f.renewalFindings(); !strings.Contains(got, "can't ask corp about some users") {
			t.Errorf("the doctor says %q, want it to report the token that isn't checked", got)
		}

		f.logIn("carol")
		f.company.Dismiss("carol")
		time.Sleep(2 * idTokenLife)
		f.wantAccepted("after one login and the dismissal", false, carol, x)
	})
}
