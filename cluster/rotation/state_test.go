package rotation

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func fingerprints(r State) []string {
	var out []string
	for _, s := range r.Secrets {
		out = append(out, s.Fingerprint)
	}
	return out
}

func TestRotationDropsOldSecretsAsTheyExpire(t *testing.T) {
	now := time.UnixMilli(1_000_000)
	r := State{
		Step:    StepRoll,
		Keep:    time.Hour.Milliseconds(),
		Secrets: []WantedSecret{{"new", 0}, {"old", 0}, {"older", now.Add(time.Minute).UnixMilli()}},
	}

	step := func(want string, order ...string) {
		t.Helper()

		was := fmt.Sprint(r)
		next, ok := r.next(now)
		if is := fmt.Sprint(r); is != was {
			t.Errorf("next modified its receiver from %s to %s, want it unchanged", was, is)
		}

		if !ok || next.Step != want || !slices.Equal(fingerprints(next), order) {
			t.Fatalf("the rotation step after %s = %s with the secrets %v (due: %t); want %s with %v, due now",
				r.Step, next.Step, fingerprints(next), ok, want, order)
		}
		r = next
	}

	step(StepKeep, "new", "old", "older")
	if r.Secrets[0].Until != 0 || r.Secrets[1].Until != now.Add(time.Hour).UnixMilli() ||
		r.Secrets[2].Until != now.Add(time.Minute).UnixMilli() {
		t.Errorf("secrets = %+v, want them to expire never, in an hour and in a minute", r.Secrets)
	}
	if _, due := r.next(now.Add(time.Second)); due {
		t.Error("next reported a step as due before any secret had expired, want none")
	}

	now = now.Add(time.Minute)
	step(StepKeep, "new", "old")
	if !slices.Equal(r.Dropped, []string{"older"}) {
		t.Errorf("dropped secrets = %v, want [older]", r.Dropped)
	}

	r.expireOld(now)
	step(StepDone, "new")
	if _, due := r.next(now.Add(1000 * time.Hour)); due {
		t.Error("next reported a step as due after StepDone, want none")
	}

	for _, c := range []struct {
		have []string
		want bool
	}{
		{[]string{"new"}, true},
		{[]string{"new", "never heard of"}, true},
		{[]string{"old", "new"}, false},
		{[]string{"new", "old"}, false},
		{[]string{"old"}, false},
		{nil, false},
	} {
		if got := r.SatisfiedBy(c.have); got != c.want {
			t.Errorf("SatisfiedBy(%v) = %t, want %t", c.have, got, c.want)
		}
	}
}

func TestDroppedSecretsAreBounded(t *testing.T) {
	r := State{Step: StepKeep, Secrets: []WantedSecret{{"new", 0}, {"old", 1}}}
	for i := range maxDropped {
		r.Dropped = append(r.Dropped, fmt.Sprint(i))
	}
	next, ok := r.next(time.UnixMilli(1))
	if !ok || len(next.Dropped) != maxDropped || next.Dropped[0] != "1" || next.Dropped[maxDropped-1] != "old" {
		t.Errorf("step due: %t, dropped secrets = %v; want true and the newest %d", ok, next.Dropped, maxDropped)
	}
}
