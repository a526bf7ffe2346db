package logqueue

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"pier/test/kit/bubble"
)

// reader stands for the process that consumes the log. It can stall or fail.
type reader struct {
	bytes.Buffer
	awake chan struct{} // writes wait until it is closed
	err   error
}

func (r *reader) Write(p []byte) (int, error) {
	if <-r.awake; r.err != nil {
		return 0, r.err
	}
	return r.Buffer.Write(p)
}

// The queue accepts lines even while its reader stalls or fails. Each line is either written or counted as lost, and
// the log reports that count.
func TestLostLinesAreCounted(t *testing.T) {
	for _, failure := range []error{nil, syscall.EPIPE} {
		bubble.Serial(t, func(t *testing.T) {
			r := &reader{awake: make(chan struct{}), err: failure}
			q := New(r)
			ctx, stop := context.WithCancel(t.Context())
			go q.Run(ctx, func(lost int64) { fmt.Fprintf(q, "lost %d\n", lost) })

			const lines = 3 * maxBytes / 1000
			for range lines {
				fmt.Fprintf(q, "%995s\n", "line")
			}
			close(r.awake)
			synctest.Wait()

			r.err = nil
			fmt.Fprintln(q, "last")
			stop()
			synctest.Wait()

			log := r.String()
			if written := int64(strings.Count(log, "line\n")); q.Lost() == 0 || written+q.Lost() != lines {
				t.Errorf("with the write error %v, %d lines were written and %d lost, want some lost and %d in total",
					failure, written, q.Lost(), lines)
			}
			if !strings.Contains(log, fmt.Sprintf("lost %d\n", q.Lost())) || !strings.Contains(log, "last\n") {
				t.Errorf("with the write error %v, the log ends with %q, want the number of lost lines and the last line",
					failure, log[max(0, len(log)-40):])
			}
		})
	}
}
