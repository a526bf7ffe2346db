package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	pretty "github.com/jedib0t/go-pretty/v6/text"
	"github.com/spf13/cobra"

	"pier/api/backup"
	"pier/internal/wait"
)

const (
	// barInterval is how often the progress bar is redrawn on a terminal.
	barInterval = 200 * time.Millisecond
	// lineInterval is how often a line of progress is printed when the output is not a terminal.
	lineInterval = 10 * time.Second
	// barWidth is the number of characters between the brackets of the progress bar.
	barWidth = 20
	// UnknownTotal is the total of work whose size isn't known in advance. Only the text of its progress is shown.
	UnknownTotal = backup.UnknownTotal
)

// Progress shows the progress of a long-running command, as a bar on a terminal and as separate lines elsewhere. A
// command that finishes within the first interval shows nothing. The methods are safe for concurrent use.
type Progress struct {
	to io.Writer
	// columns is the width of the terminal, or 0 if the output is not a terminal.
	columns  int
	interval time.Duration

	mu    sync.Mutex
	shown time.Time
	// drawn is the length of the line that is on the screen, which the next line must overwrite.
	drawn int

	// The remaining time is estimated from the work since started, when firstDone of total units were done.
	started          time.Time
	firstDone, total int64
}

// NewProgress returns a progress display on standard error. Call its clear method before printing anything else.
func NewProgress(cmd *cobra.Command) *Progress {
	p := &Progress{interval: lineInterval, shown: time.Now()}

	// Write to a terminal directly, because escapeStripper would replace the carriage returns that redraw the bar.
	p.to, p.columns = terminalBehind(cmd.ErrOrStderr())
	if p.columns > 0 {
		p.interval = barInterval
	}

	return p
}

// Update reports how many units of work are done, out of the given total. text describes the progress, as in "12 of 640
// tags".
func (p *Progress) Update(done, total int64, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// A command can have several steps, each with its own speed.
	if total != p.total || done < p.firstDone || done == 0 {
		p.started = time.Now()
		p.firstDone = done
		p.total = total
	}

	if time.Since(p.shown) < p.interval {
		return
	}
	p.shown = time.Now()

	fraction := float64(done) / float64(max(total, 1))
	percent := int(min(max(fraction, 0), 1) * 100)

	line := CleanLine(text)
	if total != UnknownTotal {
		line = fmt.Sprintf("%3d %%  %s", percent, line)
	}

	left := p.timeLeft(done)
	if p.columns == 0 {
		fmt.Fprintln(p.to, line+left)
		return
	}

	if total != UnknownTotal {
		line = fmt.Sprintf("[%-*s] %s", barWidth, strings.Repeat("=", percent*barWidth/100), line)
	}

	// Cut the bar to the terminal's width, because a line that has wrapped can't be overwritten.
	line = pretty.Trim(line, p.columns-1-len(left)) + left
	fmt.Fprint(p.to, "\r", pretty.Pad(line, p.drawn, ' '))
	p.drawn = max(p.drawn, pretty.StringWidth(line))
}

// timeLeft returns a suffix such as ", 1m30s left", or "" if there is no basis for an estimate.
func (p *Progress) timeLeft(done int64) string {
	elapsed := time.Since(p.started)
	if elapsed < time.Second || done <= p.firstDone || done >= p.total {
		return ""
	}

	left := time.Duration(float64(elapsed) * float64(p.total-done) / float64(done-p.firstDone))
	return fmt.Sprintf(", %s left", max(left, time.Second).Round(time.Second))
}

// Bytes reports progress that is measured in bytes.
func (p *Progress) Bytes(done, total int64) {
	p.Update(done, total, FormatSize(done)+" of "+FormatSize(total))
}

// ShowElapsed shows text and the elapsed time, for work that reports no progress of its own. The caller must call stop
// exactly once, before it prints anything else.
func (p *Progress) ShowElapsed(text string) (stop func()) {
	start := time.Now()

	stopShowing := wait.InBackground(context.Background(), func(ctx context.Context) {
		for wait.Sleep(ctx, time.Second) == nil {
			p.Update(0, UnknownTotal, fmt.Sprintf("%s (%s)", text, time.Since(start).Round(time.Second)))
		}
	})

	return func() {
		stopShowing()
		p.Clear()
	}
}

// Clear removes the bar from the terminal. The next update draws it again.
func (p *Progress) Clear() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drawn > 0 {
		fmt.Fprintf(p.to, "\r%*s\r", p.drawn, "")
		p.drawn = 0
	}
}
