package doctor

import (
	"errors"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

func TestDescribeLossReportsFullCountAndReadErrors(t *testing.T) {
	tagged := func(digest.Digest) ([]fsm.Reason, error) {
		return []fsm.Reason{{Repo: "team/app", Tags: []oci.Tag{"1"}}}, nil
	}
	unreadable := func(digest.Digest) ([]fsm.Reason, error) { return nil, errors.New("bad page") }

	loss, isLost := describeLoss(make([]digest.Digest, 250), tagged)
	if !isLost || loss.String() != "layers that no node has: 250; the first 100 belong to team/app:1" {
		t.Errorf("describeLoss of 250 layers = %v, %q, want a loss with the full count and the affected tag", isLost, loss)
	}

	loss, isLost = describeLoss(make([]digest.Digest, 1), unreadable)
	if !isLost || !strings.Contains(loss.String(), "bad page") {
		t.Errorf("describeLoss with an unreadable state = %v, %q, want a loss that mentions the read error", isLost, loss)
	}

	if loss, isLost := describeLoss(nil, unreadable); isLost {
		t.Errorf("describeLoss without lost layers = %q, want no loss", loss)
	}
}
