package backup

// Progress is a callback that is told how many bytes of blobs have been processed, out of the total. It may be called
// concurrently.
type Progress func(done, total int64)

// UnknownTotal is the total of a step whose size isn't known in advance.
const UnknownTotal = -1

// StepProgress is a callback that is told which step is running, and how much of it is done. Each step has its own
// unit, and total may be UnknownTotal. The callback may be called concurrently.
type StepProgress func(done, total int64, step string)

func (p StepProgress) report(done, total int64, step string) {
	if p != nil {
		p(done, total, step)
	}
}

// stepWriter reports that a step of unknown length is still running whenever it is written to.
type stepWriter struct {
	onStep StepProgress
	step   string
}

func (w stepWriter) Write(p []byte) (int, error) {
	w.onStep.report(0, UnknownTotal, w.step)
	return len(p), nil
}
