package apply

import (
	"slices"
	"sync"

	"pier/api/client"
)

// postponeLostOwners holds back the node's warnings that a namespace has lost its last owner, because a file that
// replaces an owner revokes the old one first. The returned function prints those warnings that are still true.
func (o *applyOptions) postponeLostOwners() (warnOfLostOwners func()) {
	var mu sync.Mutex
	var postponed []string

	warn := o.Warn
	o.Warn = func(text string) {
		namespace, isLoss := client.ParseLostOwnerWarning(text)
		if !isLoss {
			warn(text)
			return
		}

		mu.Lock()
		defer mu.Unlock()
		postponed = append(postponed, namespace)
	}

	return func() {
		if len(postponed) == 0 {
			return
		}

		current, _ := o.Call(client.ListNamespaces, client.None{}) // Without the list, all warnings stand.
		for _, name := range postponed {
			isOwned := func(n client.Namespace) bool { return n.Name == name && len(n.ActiveOwners) > 0 }
			if !slices.ContainsFunc(current, isOwned) {
				warn(client.LostOwnerWarning(name))
			}
		}
	}
}
