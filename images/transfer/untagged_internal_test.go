package transfer

import (
	"strconv"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/tier"
)

func TestFirstImageOfAVeryLargeRepositoryIsPinned(t *testing.T) {
	tier.Full(t)

	r := &repository{contents: new(contents)}
	for i := range maxRemembered + 100 {
		r.complete.offer(digest.FromString(strconv.Itoa(i)), nil)
	}

	if !r.needsKeeping(Image{Digest: digest.FromString("0")}) {
		t.Error("needsKeeping = false for the first of many copied images, want true")
	}
}
