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

// reader is the other end of a log.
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

// While the reader stalls or fails, lines are accepted. Each is written or counted, and the log says how many it lost.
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
				t.Errorf("%v: %d lines were written and %d lost, of %d", failure, written, q.Lost(), lines)
			}
			if !strings.Contains(log, fmt.Sprintf("lost %d\n", q.Lost())) || !strings.Contains(log, "last\n") {
				t.Errorf("%v: the log ends with %q", failure, log[max(0, len(log)-40):])
			}
		})
	}
}
