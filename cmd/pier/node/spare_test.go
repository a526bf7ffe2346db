package node

import (
	"log/slog"
	"path/filepath"
	"testing"

	"pier/internal/disk"
	"pier/test/stranger"
)

func TestSpareKeepsLinkedFiles(t *testing.T) {
	for _, link := range stranger.Links() {
		s := &spare{
			path: filepath.Join(t.TempDir(), spareFile), size: 1 << 10, logger: slog.New(slog.DiscardHandler),
			space: func() (free, reserve int64, err error) { return 1 << 20, 0, nil },
		}
		link(t, s.path)
		link(t, s.path+disk.TempSuffix)
		if !s.makeRoom(false) {
			t.Error("the file isn't deleted")
		}
		if err := s.allocate(); err != nil {
			t.Error(err)
		}
	}
}
