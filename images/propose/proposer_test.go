package propose

import (
	"errors"
	"testing"

	"pier/cluster"
	"pier/internal/model"
)

// Without a quorum a node answers reads from its own state. One that hears that it was removed must not: its users may
// have been removed too.
func TestARemovedNodeAnswersNothing(t *testing.T) {
	if err := readError(cluster.ErrNoQuorum); !errors.Is(err, model.ErrUnavailable) {
		t.Errorf("without a quorum: %v", err)
	}
	err := readError(cluster.ErrNotMember)
	if errors.Is(err, model.ErrUnavailable) || !errors.Is(err, cluster.ErrNotMember) {
		t.Errorf("after its removal: %v", err)
	}
}
