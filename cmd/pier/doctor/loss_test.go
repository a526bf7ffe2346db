package doctor

import (
	"errors"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

func TestLossIsNotUnderstated(t *testing.T) {
	tagged := func(digest.Digest) ([]fsm.Reason, error) {
		return []fsm.Reason{{Repo: "team/app", Tags: []oci.Tag{"1"}}}, nil
	}
	unreadable := func(digest.Digest) ([]fsm.Reason, error) { return nil, errors.New("bad page") }

	loss, isLost := describeLoss(make([]digest.Digest, 250), tagged)
	if !isLost || loss.String() != "layers that no node has: 250; the first 100 belong to team/app:1" {
		t.Errorf("with many lost layers: %v, %q", isLost, loss)
	}

	loss, isLost = describeLoss(make([]digest.Digest, 1), unreadable)
	if !isLost || !strings.Contains(loss.String(), "bad page") {
		t.Errorf("with an unreadable state: %v, %q", isLost, loss)
	}

	if loss, isLost := describeLoss(nil, unreadable); isLost {
		t.Errorf("without lost layers: %q", loss)
	}
}
