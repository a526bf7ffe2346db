package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pier/api"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// clusterWithStowaway has a Raft member that has never recorded itself in the state.
type clusterWithStowaway struct{ apitest.NoCluster }

func (clusterWithStowaway) Status(context.Context) (client.Status, error) {
	return client.Status{Nodes: []client.NodeStatus{{ID: "stowaway", Cluster: "thief.example:7000"}}}, nil
}

// plantEntries writes entries directly to the state, as an attacker who controls a node could. Every secret in them
// contains the word "hush", so that tests can detect leaks.
func plantEntries(f *apitest.Fixture) {
	for kind, body := range map[string]string{
		fsm.KindUpstream: `{"name":"planted","as":"p","url":"http://127.0.0.1:1","user":"u","password":"hush"}`,
		fsm.KindWebhook:  `{"name":"planted","url":"http://u:hush@127.0.0.1:2/hush","secret":"hush","headers":{"A":"hush"}}`,
		fsm.KindProvider: `{"name":"planted","ldap":{"urls":["ldaps://127.0.0.1:3"],"base":"o=x","bind_password":"hush"}}`,
		fsm.KindTrust:    `{"name":"planted","robot":"ci","issuer":"https://127.0.0.1:4","audience":"a","any_job":true}`,
		fsm.KindACME:     `{"key":"hush"}`,
		fsm.KindInUse:    `{"tags":{"app":["1"]}}`,
		"novel":          "hush",
	} {
		f.Propose(fsm.PutDocument{Document: fsm.Document{Kind: kind, Name: "planted", Body: []byte(body)}})
	}

	secrets := []fsm.RobotSecret{{ID: "first", Hash: []byte("hush")}}
	f.Propose(fsm.PutPrincipal{Principal: fsm.Principal{Name: "ci", Robot: true, Groups: []string{"o"}, Secrets: secrets}})
	f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "prod/**", Signers: []string{"release"}}})
	f.Propose(fsm.CreateInvite{Hash: []byte{1, 2, 3, 4, 5, 6, 7}, Lifetime: 1000})
	f.Propose(fsm.SetSetting{Key: "novel", Value: "hush"})
}

// readInventory fetches the inventory, and checks that it reveals no secret.
func readInventory(f *apitest.Fixture) client.Inventory {
	f.Helper()

	response := f.Want(f.Do("GET", "/api/v1/access/inventory", nil, f.As("root")), 200, "")
	if text := string(response.Content); strings.Contains(text, "hush") || strings.Contains(text, "$2a$") {
		f.Errorf("inventory = %s, want no secrets or password hashes in it", text)
	}
	return apitest.Decode[client.Inventory](f, response)
}

func TestInventoryListsEverythingThatConfersTrust(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, func(cfg *api.Config) {
			cfg.Options.TrustSettings = func() map[string]string { return map[string]string{"open": "true"} }
		})
		f.Nodes[0].Cluster = clusterWithStowaway{}
		f.Nodes[0].Renew()

		f.User("root")
		f.Want(f.Admin(client.AddToken.Path, client.TokenRequest{Name: "laptop", ReadOnly: true}), 200, "")
		signer, err := images.ParseSigner("release", []string{f.AddSigner("release").Public()})
		f.Must(signer, err)
		plantEntries(f)

		inventory := readInventory(f)
		if len(inventory.Missing) > 0 {
			t.Errorf("the inventory reports %q as missing, want nothing missing", inventory.Missing)
		}

		listed := map[string]string{}
		for _, entry := range inventory.Entries {
			listed[entry.Kind+" "+entry.Name] += fmt.Sprint(entry.Details)
		}

		peer := "node-settings " + string(f.Nodes[1].ID)
		for entry, want := range map[string]string{
			"setting access":        "value:on",
			"user root":             "has-password:true",
			"token root/laptop":     "read-only:true",
			"grant root":            "permission:admin",
			"robot ci":              "groups:o",
			"robot-secret ci":       "id:first",
			"group o":               "members:ci",
			"provider planted":      "ldaps://127.0.0.1:3",
			"trust-rule planted":    "any-job:true",
			"signer release":        signer.Fingerprints[0],
			"policy prod/**":        "signers:release",
			"upstream planted":      "url:http://127.0.0.1:1",
			"webhook planted":       "host:127.0.0.1:2",
			"in-use planted":        "references:1",
			"invite 010203040506":   "expires:",
			"ca cluster":            "fingerprint:",
			"node stowaway":         "thief.example:7000",
			peer:                    "open:true",
			"unknown novel/planted": "map[]",
			"unknown setting/novel": "map[]",
		} {
			if !strings.Contains(listed[entry], want) {
				t.Errorf("inventory entry %s = %q, want it to contain %q", entry, listed[entry], want)
			}
		}

		var toRenew []string
		for _, secret := range inventory.Secrets {
			toRenew = append(toRenew, secret.Kind)
		}
		want := []string{"user", "acme", "provider", "upstream", "webhook", "cluster-secret"}
		if !slices.Equal(toRenew, want) {
			t.Errorf("the secrets to renew are %q, want %q", toRenew, want)
		}

		// With a damaged record and a node that is down, the inventory is still returned, and reports both as missing.
		f.Propose(fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindSigner, Name: "damaged", Body: []byte("hush")}})
		f.Nodes[1].Down()
		if missing := readInventory(f).Missing; len(missing) != 2 {
			t.Errorf("the inventory reports %q as missing, want the damaged signer and the stopped node", missing)
		}
	})
}
