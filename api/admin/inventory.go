package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/peerrpc"
)

// notListed describes the sources of trust that are outside of the inventory.
var notListed = []string{
	"Entries that were removed: compare with an earlier inventory or with your `pier apply` file.",
	"Images and tags that were pushed, mirrored, moved or deleted: check `pier audit events` and `pier trash ls`.",
	"Sessions, access tokens and refresh tokens: they aren't stored, and end when the old cluster secret is dropped.",
	"Passwords, robot secrets and personal tokens that clients sent to a compromised node: renew them too.",
	"Files on a lost machine, such as TLS keys, backup keys and cloud credentials: renew them too.",
	"Accounts and groups at identity providers, certificates that a CA has issued, and the CAs that machines trust.",
}

// inventory serves the list of everything that confers trust. This file has the parts that come from the nodes, and
// inventory_state.go has those that come from the replicated state.
type inventory struct {
	node    httpguard.Node
	state   *fsm.State
	cluster Cluster
	options Options
}

func (v inventory) routes() []route {
	ownSettings := func(*http.Request) (details, error) { return v.options.TrustSettings(), nil }

	return []route{
		callRoute(client.GetInventory, latest(v.list)),
		peerRoute("/trust-settings", ownSettings),
	}
}

// list fails only if the local state can't be read. Whatever else is unavailable is noted in the result.
func (v inventory) list(ctx context.Context, s *httpguard.Session, _ client.None) (client.Inventory, error) {
	b := &inventoryBuilder{state: v.state, result: client.Inventory{Missing: []string{}, NotListed: notListed}}
	if s.Stale != nil {
		b.missing("this node can't reach a majority, so recent changes may be missing")
	}

	if err := b.addState(); err != nil {
		return client.Inventory{}, err
	}
	if err := v.addNodes(ctx, b); err != nil {
		return client.Inventory{}, err
	}
	v.addClusterSecrets(ctx, b)

	slices.SortStableFunc(b.result.Entries, func(x, y client.InventoryEntry) int {
		return cmp.Or(cmp.Compare(x.Kind, y.Kind), cmp.Compare(x.Name, y.Name))
	})
	return b.result, nil
}

// addNodes lists every node that has a record or is a Raft member. A member without a record still receives the log.
func (v inventory) addNodes(ctx context.Context, b *inventoryBuilder) error {
	nodes, err := v.state.Nodes()
	if err != nil {
		return err
	}

	status, err := v.cluster.Status(ctx)
	if err != nil {
		b.missing("the Raft members can't be listed: %v", err)
	}

	for _, member := range status.Nodes {
		hasRecord := slices.ContainsFunc(nodes, func(n model.Node) bool { return string(n.ID) == member.ID })
		if !hasRecord {
			b.add("node", member.ID, 0, details{"id": member.ID, "address": member.Cluster, "record": "none"})
		}
	}

	settings := make([]details, len(nodes))
	errs := make([]error, len(nodes))

	peerrpc.Each(nodes, func(i int, node model.Node) {
		settings[i], errs[i] = v.settingsOf(ctx, node.ID)
	})

	// The log goes to the address that Raft has for a member, whatever the member's record says.
	raftAddresses := map[string]string{}
	for _, member := range status.Nodes {
		raftAddresses[member.ID] = member.Cluster
	}

	for i, node := range nodes {
		b.add("node", node.Name, 0, details{
			"id":        string(node.ID),
			"address":   cmp.Or(raftAddresses[string(node.ID)], node.Cluster),
			"api":       node.API,
			"zone":      node.Zone,
			"non-voter": strconv.FormatBool(node.NonVoter),
		})

		if errs[i] != nil {
			b.missing("the node %s didn't report its settings; it may be down", node.Name)
			continue
		}
		b.add("node-settings", node.Name, 0, settings[i])
	}

	return nil
}

func (v inventory) settingsOf(ctx context.Context, id model.NodeID) (details, error) {
	if id == v.node.ID {
		return v.options.TrustSettings(), nil
	}

	ctx, cancel := context.WithTimeout(ctx, doctorTimeout)
	defer cancel()

	var settings details
	err := v.node.RPC().Call(ctx, id, "/trust-settings", nil, &settings)
	return settings, err
}

// addClusterSecrets lists the cluster secrets that any node accepts, and the CA that is derived from the newest one.
func (v inventory) addClusterSecrets(ctx context.Context, b *inventoryBuilder) {
	b.renew("cluster-secret", "cluster", "replace the secret and its CA with `pier cluster secret rotate --grace 0`")

	if ca, err := v.options.CA(); err != nil {
		b.missing("the cluster's CA can't be listed: %v", err)
	} else {
		b.add("ca", "cluster", 0, details{"fingerprint": ca.Fingerprint()})
	}

	status, err := v.cluster.SecretStatus(ctx)
	if err != nil {
		b.missing("the cluster secrets can't be listed: %v", err)
		return
	}

	acceptedBy := map[string][]string{}
	for _, secret := range status.Secrets {
		acceptedBy[secret.Fingerprint] = nil
	}
	for _, node := range status.Nodes {
		for _, fingerprint := range node.Secrets {
			acceptedBy[fingerprint] = append(acceptedBy[fingerprint], cmp.Or(node.Name, node.ID))
		}
	}

	for fingerprint, nodes := range acceptedBy {
		b.add("cluster-secret", fingerprint, 0, details{"accepted-by": sortedList(nodes)})
	}
}

// details holds the settings of one entry of the inventory.
type details = map[string]string

// inventoryBuilder collects one inventory.
type inventoryBuilder struct {
	state  *fsm.State
	result client.Inventory
}

// add records an entry, without the details that are empty or false.
func (b *inventoryBuilder) add(kind, name string, revision uint64, all details) {
	shown := details{}
	maps.Copy(shown, all)
	maps.DeleteFunc(shown, func(_, value string) bool { return value == "" || value == "false" })

	entry := client.InventoryEntry{Kind: kind, Name: name, Details: shown, Revision: revision}
	b.result.Entries = append(b.result.Entries, entry)
}

// renew records that an entry has a secret which every node stores.
func (b *inventoryBuilder) renew(kind, name, remedy string) {
	b.result.Secrets = append(b.result.Secrets, client.ExposedSecret{Kind: kind, Name: name, Remedy: remedy})
}

// missing records why the inventory is incomplete.
func (b *inventoryBuilder) missing(format string, args ...any) {
	b.result.Missing = append(b.result.Missing, fmt.Sprintf(format, args...))
}

// sortedList joins values in a fixed order, so that two inventories can be compared.
func sortedList(values []string) string {
	return strings.Join(slices.Sorted(slices.Values(values)), ",")
}
