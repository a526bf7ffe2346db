package store

import (
	"encoding/json"
	"os"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

const scrubFile = "scrub.json"

// ScrubProgress records the progress of the scrub, which verifies every blob on the disk. The progress is stored as
// JSON, so that the scrub can resume after a restart.
type ScrubProgress struct {
	Running bool      // whether an operator has requested this scrub, which then makes no pauses
	Next    int       // the number of the directory to read next, as passed to WalkFolder
	Failed  bool      // whether this scrub has failed to check or repair something
	Checked time.Time // when the last requested scrub without failures ended

	// After is the last blob in the directory Next that has been verified, if any.
	After digest.Digest `json:",omitempty"`
	// Due is when the background scrub reads the directory Next. Version 0.5.0 leaves it out.
	Due time.Time `json:",omitzero"`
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
