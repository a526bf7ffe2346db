package raftnet

import "sync"

// Signal wakes all goroutines that are waiting for something to change. The zero value is ready to use, and it is safe
// for concurrent use.
type Signal struct {
	mu sync.Mutex
	ch chan struct{}
}

// Wait returns a channel that is closed by the next call of Notify. To avoid missing a change, call Wait first, then
// check the condition, and only then block on the channel.
func (s *Signal) Wait() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

// Notify wakes all goroutines that have called Wait since the last notification.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.ch != nil {
		close(s.ch)
		s.ch = nil
	}
}
