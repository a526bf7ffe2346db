package scan

import (
	"fmt"
	"slices"
	"testing"

	"pier/api/client"
)

func TestNamespacesTakeTurns(t *testing.T) {
	for flood, victim := range map[string]string{
		"pay/app%d": "shop/app", "pay/%d/app": "app", "org/a/%d/app": "org/b/app", "org/a/app%d": "org/app",
		"org/x/a/%d/app": "org/x/b/app",
	} {
		f := follower{queue: newQueue()}
		f.enqueue([]client.ScanTarget{{Repository: victim, Digest: "wanted"}})

		var scanned []client.ScanTarget
		for round := range 2 {
			for i := range 100 {
				f.enqueue([]client.ScanTarget{{Repository: fmt.Sprintf(flood, 100*round+i), Digest: fmt.Sprint(round)}})
			}
			scanned = append(scanned, f.takeNext()...)
		}

		if i := slices.IndexFunc(scanned, func(t client.ScanTarget) bool { return t.Repository == victim }); i != maxCopies {
			t.Errorf("with many images queued in %s, %s is at position %d, want %d", flood, victim, i, maxCopies)
		}
	}
}
