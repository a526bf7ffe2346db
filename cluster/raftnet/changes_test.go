package raftnet

import (
	"reflect"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// transferTriggers reads private fields of hashicorp/raft, which the compiler can't check. If this test fails after an
// update of that library, remove the workaround if issue 696 is fixed, and adapt it otherwise.
func TestTransferTriggersMatchRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := startPlainLeader(t)

		var triggers transferTriggers
		leader.RegisterObserver(raft.NewObserver(nil, false, func(observation *raft.Observation) bool {
			defer func() {
				if cause := recover(); cause != nil {
					t.Errorf("transferTriggers.observe panics with this version of hashicorp/raft: %v", cause)
				}
			}()

			if change, ok := observation.Data.(raft.PeerObservation); ok {
				triggers.observe(observation.Raft, change)
			}
			return false
		}))
		if err := leader.AddNonvoter("follower", "follower", 0, 0).Error(); err != nil {
			t.Fatalf("add a follower: %v", err)
		}

		recorded, ok := triggers.channels.Load(raft.ServerID("follower"))
		if !ok {
			t.Fatal("no trigger was recorded for the follower, want its channel")
		}

		trigger := recorded.(reflect.Value)
		if got, want := trigger.Type().String(), "chan *raft.deferError"; got != want {
			t.Fatalf("type of the trigger = %s, want %s", got, want)
		}
		if trigger.Cap() != 1 {
			t.Errorf("the trigger buffers %d requests, want 1, because drain discards only one", trigger.Cap())
		}
		triggers.drain()
	})
}
