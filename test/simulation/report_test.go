package simulation

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"
)

// report records what happens in a run, and prints it if the run fails or the test is verbose.
type report struct {
	t     *testing.T
	seed  uint64
	began time.Time
	step  int

	mu    sync.Mutex
	steps strings.Builder
	log   strings.Builder // the steps, interleaved with the nodes' logs
}

func newReport(t *testing.T, seed uint64) *report {
	r := &report{t: t, seed: seed, began: time.Now()}
	t.Cleanup(r.print)
	return r
}

// beginStep starts the next step, or ends the test if the previous step has failed.
func (r *report) beginStep(name string) {
	if r.t.Failed() {
		r.t.FailNow()
	}

	r.record(fmt.Sprintf("step %d: %s", r.step, name))
	r.step++
}

// notef adds a line to the current step.
func (r *report) notef(format string, args ...any) {
	r.record("    " + fmt.Sprintf(format, args...))
}

// failf fails the test with an invariant violation. Only the first violation is reported, because later ones tend to be
// its consequences.
func (r *report) failf(format string, args ...any) {
	r.t.Helper()
	if r.t.Failed() {
		return
	}

	r.notef("VIOLATION: "+format, args...)
	r.t.Errorf(format, args...)
}

func (r *report) record(text string) {
	if r.t.Failed() {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	line := fmt.Sprintf("%8.3fs  %s\n", time.Since(r.began).Seconds(), text)
	r.steps.WriteString(line)
	r.log.WriteString(line)
}

func (r *report) print() {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.t.Logf("the steps of seed %d:\n%s", r.seed, &r.steps)
	if !r.t.Failed() {
		return
	}

	command := fmt.Sprintf("make simulate SEEDS=%d COUNT=10", r.seed)
	if only := os.Getenv("ONLY"); only != "" {
		command += " ONLY=" + only
	}
	r.t.Log("to run this seed again:", command)

	path, err := r.saveLog()
	if err != nil {
		r.t.Log("can't save the nodes' logs:", err)
		return
	}
	r.t.Log("the nodes' logs are in", path)
}

func (r *report) saveLog() (path string, err error) {
	file, err := os.CreateTemp("", fmt.Sprintf("pier-seed-%d-*.log", r.seed))
	if err != nil {
		return "", err
	}

	_, err = file.WriteString(r.log.String())
	return file.Name(), errors.Join(err, file.Close())
}

// outcome describes the result of a request in one line.
func outcome(err error) string {
	if err == nil {
		return "ok"
	}
	return fmt.Sprintf("failed (%.240s)", strings.Join(strings.Fields(err.Error()), " "))
}

// quietTest diverts the harness's log to a report, so that thousands of lines from the nodes don't bury the steps.
type quietTest struct {
	testing.TB
	report *report
}

func (q quietTest) Log(args ...any) {
	q.report.mu.Lock()
	defer q.report.mu.Unlock()

	fmt.Fprintln(&q.report.log, args...)
}

func (q quietTest) Logf(format string, args ...any) { q.Log(fmt.Sprintf(format, args...)) }
