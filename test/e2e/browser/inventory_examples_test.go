//go:build e2e

package browser

import (
	"pier/api/client"
	"pier/api/ui/html"
)

// inventoryExamples returns example pages for the trust inventory, with data in all of its sections.
func inventoryExamples() []example {
	inventory := client.Inventory{
		Entries: []client.InventoryEntry{
			{Kind: "blocked-image", Name: "docker.io/library/alpine@" + digestOf("3"), Revision: 977},
			{Kind: "cluster-secret", Name: "9f2c41d07be3", Details: map[string]string{"accepted-by": "ash,elm,fir"}},
			{Kind: "grant", Name: "group:dev", Details: map[string]string{"permission": "push", "pattern": "team/**"}},
			{Kind: "node", Name: "office", Details: map[string]string{"address": "10.8.0.4:7000", "non-voter": "true"}},
			{Kind: "signer", Name: "release", Details: map[string]string{"keys": digestOf("key")[7:]}, Revision: 1204},
			{Kind: "user", Name: "alice", Details: map[string]string{"has-password": "true"}, Revision: 12},
		},
		Secrets: []client.ExposedSecret{{
			Kind:   "user",
			Name:   "alice",
			Remedy: "the password can be guessed from its hash; change it with `pier user password`",
		}},
		Missing:   []string{"the node office didn't report its settings; it may be down"},
		NotListed: []string{"Entries that were removed: compare with an earlier inventory or with your `pier apply` file."},
	}

	return []example{{"inventory", html.Inventory{Inventory: inventory, Omitted: 3}, nil}}
}
