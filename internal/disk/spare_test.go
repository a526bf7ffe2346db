package disk

import (
	"log/slog"
	"path/filepath"
	"testing"

	"pier/test/kit/stranger"
)

func TestSpareFileDoesNotOverwriteLinkedFiles(t *testing.T) {
	for _, link := range stranger.Links() {
		s := NewSpace(t.TempDir(), Reserve{}, slog.New(slog.DiscardHandler))
		path := filepath.Join(s.dir, spareFile)
		link(t, path)
		link(t, path+TempSuffix)
		if !s.MakeRoom(false) {
			t.Error("MakeRoom = false, want it to delete the spare file")
		}
		if err := s.makeSpare(); err != nil {
			t.Error(err)
		}
	}
}
