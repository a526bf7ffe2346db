package store

import (
	"encoding/json"
	"os"
	"time"

	"pier/internal/disk"
)

const scrubFile = "scrub.json"

// ScrubProgress records the progress of a manually requested scrub, which verifies every blob on the disk. The progress
// is stored as JSON, so that the scrub can resume after a restart.
type ScrubProgress struct {
	Running bool
	Next    int       // the number of the directory to read next, as passed to WalkFolder
	Failed  bool      // whether this scrub has failed to check or repair something
	Checked time.Time // when the last scrub without failures ended
}

// ScrubProgress returns the progress that SaveScrubProgress has stored, or the zero value if the file can't be read. If
// the file is damaged, ScrubProgress returns a value that makes the scrub start over.
func (s *Store) ScrubProgress() ScrubProgress {
	data, err := os.ReadFile(s.path(scrubFile))
	if err != nil {
		return ScrubProgress{}
	}

	var progress ScrubProgress
	err = json.Unmarshal(data, &progress)
	if err != nil || progress.Next < 0 {
		return ScrubProgress{Running: true}
	}

	return progress
}

// SaveScrubProgress stores the progress durably, and fails if the disk refuses the write. It must not be called
// concurrently.
func (s *Store) SaveScrubProgress(p ScrubProgress) error {
	return disk.WriteFile(s.path(scrubFile), func(f *os.File) error { return json.NewEncoder(f).Encode(p) })
}
