package apierr

import (
	"context"
	"testing"

	"pier/blobsync"
	"pier/cluster"
	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/internal/disk"
)

func TestOnlyErrorsOfALostQuorumSaySo(t *testing.T) {
	for _, c := range []struct {
		err                error
		isLeaderless, want bool
	}{
		{cluster.AsUnavailable(cluster.ErrNoQuorum), false, true},
		{images.ErrNoMajority, false, true},
		{&blobsync.TooFewReplicasError{}, true, true},
		{context.DeadlineExceeded, true, true},
		{context.DeadlineExceeded, false, false},
		{context.Canceled, true, false},
		{cluster.ErrNotMember, true, false},
		{disk.ErrNoSpace, true, false},
		{&remote.Error{}, true, false},
		{fsm.ErrManifestUnknown, true, false},
	} {
		response := From(c.err).NoteQuorum(c.err, func() bool { return c.isLeaderless })

		detail, _ := response.Detail.(map[string]any)
		if got := detail["no_quorum"] == true; got != c.want {
			t.Errorf("no_quorum for %q (without a leader: %t) = %t, want %t", c.err, c.isLeaderless, got, c.want)
		}
	}
}
