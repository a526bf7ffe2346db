package fsm

import "time"

// ApplyTime returns how long this process has spent applying log entries, without committing them to the state file.
// All other changes wait during that time. ApplyTime is safe for concurrent use.
func (s *State) ApplyTime() time.Duration {
	return time.Duration(s.applier.applyNanos.Load())
}
