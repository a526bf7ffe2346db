package auth

import (
	"testing"
	"time"
)

func TestOnlyTheCurrentAndTheFormerGenerationAreRenewed(t *testing.T) {
	for _, test := range []struct {
		former, ofToken uint64
		want            bool
	}{{2, 3, true}, {2, 2, true}, {2, 1, false}, {0, 2, false}, {0, 0, false}} {
		perms := NewPermissions(true, []Principal{{Name: "ci", Kind: KindRobot, Generation: 3, Former: test.former}}, nil)

		_, got := perms.Renew(Caller{Kind: KindRobot, Name: "ci", Generation: test.ofToken}, time.Now())
		if got != test.want {
			t.Errorf("generation 3 with the former %d renews a token of %d: %t, want %t",
				test.former, test.ofToken, got, test.want)
		}
	}
}
