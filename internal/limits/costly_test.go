package limits

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCostlyReusesAResultInProportionToItsCost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var costly Costly[int]
		runs := 0
		compute := func() int {
			time.Sleep(time.Second)
			runs++
			return runs
		}

		for minute, want := range []int{1, 1, 2, 2, 3} {
			if got := costly.Get(compute); got != want {
				t.Errorf("in minute %d, the result is that of run %d, want %d", minute, got, want)
			}
			time.Sleep(time.Minute)
		}
	})
}
