package client

// Inventory lists everything that confers trust in a cluster, for a review after a break-in. It contains no secrets,
// and no hashes of passwords.
type Inventory struct {
	// Entries lists the accounts, rules, keys and nodes, sorted by kind and name.
	Entries []InventoryEntry `json:"entries"`
	// Secrets names the secrets that must be renewed if a node or its disk was stolen.
	Secrets []ExposedSecret `json:"secrets"`
	// Missing says why this inventory is incomplete, for example because a node didn't respond. It is normally empty.
	Missing []string `json:"missing"`
	// NotListed describes what no inventory can show, and has to be checked in another way.
	NotListed []string `json:"not_listed"`
}

// InventoryEntry is one thing that confers trust.
type InventoryEntry struct {
	// Kind is the type of the entry, such as `user`, `grant`, `signer`, `upstream` or `node`. It is `unknown` for a
	// record that this version of Pier doesn't use.
	Kind string `json:"kind"`
	// Name is the name of the entry. For a grant, it is the subject.
	Name string `json:"name"`
	// Details holds the entry's settings. Keys and certificates appear as SHA-256 fingerprints.
	Details map[string]string `json:"details"`
	// Revision is the position of the entry's last change in the cluster's log, so it grows even if only a secret was
	// replaced. It is omitted for kinds that don't record it.
	Revision uint64 `json:"revision,omitempty"`
}

// ExposedSecret names a secret that the thief of a node knows, or can try to guess from its hash.
type ExposedSecret struct {
	// Kind is the type of the entry that has the secret.
	Kind string `json:"kind"`
	// Name is the name of that entry.
	Name string `json:"name"`
	// Remedy says which secret to renew, and how.
	Remedy string `json:"remedy"`
}

var (
	// GetInventory lists everything that confers trust, and the secrets to renew after a break-in.
	GetInventory = Call[None, Inventory]{Path: "/access/inventory", Stability: Provisional, Read: true}
)
