package store

import (
	"encoding/json"
	"os"
	"time"

	"pier/internal/disk"
)

const scrubFile = "scrub.json"

// ScrubProgress says how far a requested check of all files has come, so that it survives a restart.
type ScrubProgress struct {
	Running bool
	Next    int       // the folder to read next
	Failed  bool      // something couldn't be checked or repaired
	Checked time.Time // when the last check without a failure ended
}

// ScrubProgress returns what SaveScrubProgress has stored. If the file is damaged, the check begins again.
func (s *Store) ScrubProgress() (p ScrubProgress) {
	data, err := os.ReadFile(s.path(scrubFile))
	if err == nil && (json.Unmarshal(data, &p) != nil || p.Next < 0) {
		return ScrubProgress{Running: true}
	}
	return p
}

// SaveScrubProgress stores the progress durably. Only one call at a time may run.
func (s *Store) SaveScrubProgress(p ScrubProgress) error {
	return disk.WriteFile(s.path(scrubFile), func(f *os.File) error { return json.NewEncoder(f).Encode(p) })
}
