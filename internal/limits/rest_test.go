package limits

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestReleaseAndRestDelaysOnlyItsOwnCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := Pool{Size: 1, Queue: 10, Wait: 2 * time.Second}
		acquire := func(name string, want error) *Permit {
			t.Helper()

			permit, err := pool.Acquire(t.Context(), name, 1, nil)
			if !errors.Is(err, want) {
				t.Fatalf("Acquire for the caller %q = %v, want %v", name, err, want)
			}
			return permit
		}

		busy := acquire("busy", nil)
		time.Sleep(time.Second)
		busy.ReleaseAndRest()

		acquire("quiet", nil).Release()
		acquire("busy", ErrBusy)
		acquire("busy", nil).Release()

		if len(pool.callers) != 0 || pool.Usage().Used != 0 {
			t.Errorf("the idle pool has the callers %v, and the usage %+v, want both empty", pool.callers, pool.Usage())
		}
	})
}

func TestReleasedPermitCausesNoRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := Pool{Size: 1}
		permit, _ := pool.Acquire(t.Context(), "caller", 1, nil)
		time.Sleep(time.Second)

		permit.Release()
		permit.ReleaseAndRest()
		if _, err := pool.Acquire(t.Context(), "caller", 1, nil); err != nil || pool.Usage().Used != 1 {
			t.Errorf("the next Acquire = %v with the usage %+v, want one unit at once", err, pool.Usage())
		}
	})
}
