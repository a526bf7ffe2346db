package html

import "pier/api/client"

// maxInventoryRows limits the entries and the secrets of each kind on the inventory page.
const maxInventoryRows = 500

// Inventory is the page that lists everything that confers trust.
type Inventory struct {
	client.Inventory
	// Omitted is the number of entries and secrets that don't fit on the page.
	Omitted int
}

func (Inventory) page() string { return "inventory" }

// NewInventory returns the page for an inventory. It limits each kind separately, so that thousands of grants can't
// push a signer off the page.
func NewInventory(all client.Inventory) Inventory {
	page := Inventory{Inventory: all}
	page.Entries = firstOfEachKind(all.Entries, func(entry client.InventoryEntry) string { return entry.Kind })
	page.Secrets = firstOfEachKind(all.Secrets, func(secret client.ExposedSecret) string { return secret.Kind })
	page.Omitted = len(all.Entries) - len(page.Entries) + len(all.Secrets) - len(page.Secrets)

	return page
}

func firstOfEachKind[T any](rows []T, kindOf func(T) string) []T {
	var kept []T
	counts := map[string]int{}
	for _, row := range rows {
		kind := kindOf(row)
		counts[kind]++
		if counts[kind] <= maxInventoryRows {
			kept = append(kept, row)
		}
	}

	return kept
}
