package transfer

import (
	"net/http"
	"testing"

	"pier/internal/model"
)

// quorumRefusal is a cluster's response without a quorum, with the given status.
type quorumRefusal int

func (r quorumRefusal) Error() string   { return model.ErrNoQuorum.Error() }
func (r quorumRefusal) Unwrap() error   { return model.ErrNoQuorum }
func (r quorumRefusal) StatusCode() int { return int(r) }

func TestLostQuorumEndsAnImportButNoExport(t *testing.T) {
	for _, err := range []quorumRefusal{http.StatusRequestTimeout, http.StatusServiceUnavailable} {
		if !isFatal(classify(err)) {
			t.Errorf("a lost quorum with status %d fails only one push, want it to end the import", err.StatusCode())
		}
		if isFatal(classifyPull(err)) {
			t.Errorf("a lost quorum with status %d ends the export, want it to fail only one image", err.StatusCode())
		}
	}
}

// A script would otherwise take the loss of a layer for a tag that has never been pushed.
func TestImageWithoutALayerIsNotMissing(t *testing.T) {
	if err := missingLayer("sha256:1"); SourceLacks(err) {
		t.Errorf("SourceLacks(%q) = true, want false", err)
	}
}
