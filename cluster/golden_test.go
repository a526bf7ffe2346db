package cluster

import (
	"testing"

	"pier/cluster/health"
	"pier/cluster/rotation"
	"pier/internal/late"
	"pier/internal/model"
	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[identity](t, "file-identity")
	golden.JSON[stagedJoin](t, "file-staged-join")
	golden.JSON[token](t, "invite-token")
	golden.JSON[joinRequest](t, "message-invite-request")
	golden.JSON[joinReply](t, "message-invite-reply")
	golden.JSON[hello](t, "message-hello")
	golden.JSON[memberInfo](t, "message-join")
	golden.JSON[health.Departure](t, "message-reserve")
	golden.JSON[replicationRequest](t, "message-replication")
	golden.JSON[removeRequest](t, "message-remove")
	golden.JSON[bootHistory](t, "message-boot-request")
	golden.JSON[bootReply](t, "message-boot-reply")
	golden.JSON[report](t, "message-status")
	golden.JSON[trial](t, "message-trial")
	golden.JSON[remoteError](t, "message-error")
	golden.JSON[model.StateChecksum](t, "message-checksum")
}

func TestReleasedPhases(t *testing.T) {
	golden.Names(t, "phases", phaseNew, phaseJoining, phaseMember, phaseOutdated, phaseRecovered, phaseLeft)
}

// Nodes identify an error by its index in sharedErrors, so new errors must be appended.
func TestReleasedErrorNumbers(t *testing.T) {
	released := map[int]error{
		1: errNotLeader, 2: errRemoved, 3: ErrNotMember, 4: ErrOutdatedDisk, 5: health.ErrWouldLoseQuorum,
		6: health.ErrLastReplica, 7: ErrCantLead, 8: ErrNodeUnknown, 9: rotation.ErrRotating, 10: rotation.ErrNotReady,
		11: ErrTokenInvalid, 12: ErrTokenExpired, 13: ErrTokenUsed, 14: ErrCopied, 15: health.ErrWouldStopPushes,
		16: ErrBadSetting, 17: ErrDeparting, 18: errStateDamaged, 19: late.ErrAbandoned, 20: errOutOfContact,
	}

	for want, err := range released {
		if got := newRemoteError(err).Kind; got != want {
			t.Errorf("the error %q is sent as number %d, want %d as in earlier releases", err, got, want)
		}
	}
}
