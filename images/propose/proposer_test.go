package propose

import (
	"errors"
	"testing"

	"pier/cluster"
	"pier/internal/model"
)

// A node without a quorum serves reads from its own state. A node that was removed from the cluster must not, because
// the accounts that it knows may have been removed too.
func TestRemovedNodeRefusesReads(t *testing.T) {
	if err := readError(cluster.ErrNoQuorum); !errors.Is(err, model.ErrUnavailable) {
		t.Errorf("the read error without a quorum = %v, want ErrUnavailable", err)
	}
	err := readError(cluster.ErrNotMember)
	if errors.Is(err, model.ErrUnavailable) || !errors.Is(err, cluster.ErrNotMember) {
		t.Errorf("the read error of a removed node = %v, want ErrNotMember and not ErrUnavailable", err)
	}
}
