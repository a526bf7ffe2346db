package images_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// succession is a registry in which the team of olga has used the namespace retail/pay, and has deleted its images.
// rita owns retail all along. Everything of olga's team has "former" in its name.
type succession struct{ *harness.Cluster }

const successionPassword = "correct horse battery"

func newSuccession(t *testing.T) succession {
	c := succession{startIdle(t, 1)}
	ctx := t.Context()
	control := c.Leader().Control()

	for _, name := range []string{"root", "olga", "rita", "nina"} {
		c.Must(client.AddUser.Run(ctx, control, client.UserRequest{Name: name, Password: successionPassword}))
	}

	hosts := []string{(&url.URL{Host: c.Net.Address()}).Hostname()}
	c.Must(client.SetOwnerLimits.Run(ctx, control, client.OwnerLimitsChange{AllowHosts: hosts}))
	c.addNamespace("retail", "rita")
	c.addNamespace("retail/pay", "olga")

	// These leave an event, a replicated record, and a line in the node's own log.
	c.push("retail/pay/app", "former")
	grant := client.Grant{Subject: "root", Right: "pull", Pattern: "retail/pay/former"}
	c.Must(client.AddGrant.Run(ctx, c.as("olga"), grant))
	refused := harness.NewImage("retail/pay/former", "1", 10)
	if err := c.Leader().As("nina:" + successionPassword).Push(refused); err == nil {
		t.Fatal("a push without the permission succeeded")
	}

	c.Must(client.DeleteRepository.Run(ctx, control, client.RepositoryName{Repository: "retail/pay/app"}))
	c.Must(client.Collect.Run(ctx, control, client.CollectRequest{Trash: true}))
	time.Sleep(time.Second)

	if got := c.seenBy("olga"); !strings.Contains(got, "former") {
		t.Fatalf("the first owner sees %s, want her team's records", got)
	}
	return c
}

func (c succession) as(user string) *client.Client {
	login := client.Login{Robot: user, Token: successionPassword}
	return client.New(client.Options{Server: c.Leader().URL(), Login: login, Dial: c.DialContext})
}

func (c succession) addNamespace(name, owner string) {
	c.Must(client.AddNamespace.Run(c.T.Context(), c.Leader().Control(), client.NamespaceRequest{Name: name, Owner: owner}))
}

func (c succession) push(repo, tag string) {
	c.Must(c.Leader().Operator().PushPatiently(harness.NewImage(repo, tag, 10)))
}

// seenBy returns the audit entries and the events that a user gets.
func (c succession) seenBy(user string) string {
	entries, err := client.ReadAudit.Do(c.T.Context(), c.as(user), client.AuditRequest{})
	c.Must(err)
	events, err := client.ListEvents.Do(c.T.Context(), c.as(user), client.EventsRequest{})
	c.Must(err)

	text, err := json.Marshal([]any{entries.Lines, events.Events})
	c.Must(err)
	return string(text)
}

func TestNewOwnerSeesNoRecordsOfAnEarlierTeam(t *testing.T) {
	remove := func(c succession) {
		c.Must(client.RemoveNamespace.Run(c.T.Context(), c.Leader().Control(), client.NameRequest{Name: "retail/pay"}))
	}

	for name, handOver := range map[string]func(succession){
		"removed": func(c succession) {
			remove(c)
			c.addNamespace("retail/pay", "nina")
		},
		"filled before it has an owner": func(c succession) {
			remove(c)
			c.dropRemovalFromAuditLog()
			c.push("retail/pay/imported", "1")
			c.addNamespace("retail/pay", "nina")
		},
		"vanished with its owner": func(c succession) {
			c.Must(client.RemovePrincipal.Run(c.T.Context(), c.Leader().Control(), client.RemovalRequest{Name: "olga"}))
			c.addNamespace("retail/pay", "nina")
		},
		"handed over by 1.0.0-rc.1": func(c succession) {
			remove(c)
			time.Sleep(time.Second)
			c.addNamespace("retail/pay", "nina")
			c.forgetResets()

			x := c.Leader()
			x.Stop()
			x.Start()
			c.WaitReady()
			time.Sleep(time.Minute)
			c.dropRemovalFromAuditLog()
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := newSuccession(t)
			handOver(c)
			c.push("retail/pay/app", "current")

			got := c.seenBy("nina")
			if strings.Contains(got, "former") || strings.Contains(got, "olga") || !strings.Contains(got, "current") {
				t.Errorf("the new owner sees %s, want only her own team's records", got)
			}
			for _, user := range []string{"root", "rita"} {
				if got := c.seenBy(user); !strings.Contains(got, `"tag":"former"`) || !strings.Contains(got, "pay/former") {
					t.Errorf("%s sees %s, want the earlier team's records too", user, got)
				}
			}

			history, err := c.Leader().State().History("retail/pay/app", "former", 10)
			if len(history) > 0 {
				t.Errorf("the history of the earlier team's tag = %v, %v, want none", history, err)
			}

			types := []string{fsm.EventPushed}
			repos := []string{"retail/pay/app"}
			r := addWebhook(c.Cluster,
				client.WebhookRequest{Name: "retail-pay-ci", Namespace: "retail/pay", Types: &types, Repositories: &repos})
			c.Must(client.ReplayWebhook.Run(t.Context(), c.as("nina"), client.ReplayRequest{Name: r.name, Since: "1d"}))
			r.awaitSubjects("retail/pay/app:current")
		})
	}
}

// forgetResets leaves the state as 1.0.0-rc.1 would have.
func (c succession) forgetResets() {
	resets, err := c.Leader().State().Documents(fsm.KindNamespaceReset)
	c.Must(err)

	for _, reset := range resets {
		_, err := c.Leader().Log().Propose(c.T.Context(), fsm.DeleteDocument{Kind: reset.Kind, Name: reset.Name})
		c.Must(err)
	}
}

// dropRemovalFromAuditLog adds large records until the audit log has dropped that of the namespace's removal.
func (c succession) dropRemovalFromAuditLog() {
	for i := 0; ; i++ {
		var share []string
		_, err := c.Leader().State().ScanAuditRecords(fsm.Scan{}, func(_ uint64, record fsm.AuditRecord) bool {
			if strings.Contains(string(record.Body), client.RemoveNamespace.Path) {
				share = record.Share
			}
			return share == nil
		})
		c.Must(err)
		if share == nil {
			return
		}

		filler := fsm.AuditRecord{ID: fmt.Sprint("filler-", i), Share: share, Body: make([]byte, 250<<10)}
		_, err = c.Leader().Log().Propose(c.T.Context(), fsm.Audited{Record: filler})
		c.Must(err)
	}
}
