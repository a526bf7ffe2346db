package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"pier/cmd/pier/backup"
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
}

// NewProgress returns a progress display on standard error. Call its clear method before printing anything else.
func NewProgress(cmd *cobra.Command) *Progress {
	p := &Progress{to: cmd.ErrOrStderr(), interval: lineInterval, shown: time.Now()}

	stripper, ok := p.to.(escapeStripper)
	if !ok || stripper.to != os.Stderr {
		return p
	}

	columns, _, err := term.GetSize(int(os.Stderr.Fd()))
	if err != nil || columns <= 0 {
		return p
	}

	// Write to the terminal directly, because escapeStripper would replace the carriage returns that redraw the bar.
	p.to = os.Stderr
	p.columns = columns
	p.interval = barInterval

	return p
}

// Update reports how many units of work are done, out of the given total. text describes the progress, as in "12 of 640
// tags".
func (p *Progress) Update(done, total int64, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if time.Since(p.shown) < p.interval {
		return
	}
	p.shown = time.Now()

	fraction := float64(done) / float64(max(total, 1))
	percent := int(min(max(fraction, 0), 1) * 100)

	var line strings.Builder
	if total != UnknownTotal {
		fmt.Fprintf(&line, "%3d %%  ", percent)
	}
	fmt.Fprint(escapeStripper{&line}, text)

	if p.columns == 0 {
		fmt.Fprintln(p.to, line.String())
		return
	}

	bar := line.String()
	if total != UnknownTotal {
		bar = fmt.Sprintf("[%-*s] %s", barWidth, strings.Repeat("=", percent*barWidth/100), bar)
	}

	// Cut the bar to the terminal's width, because a line that has wrapped can't be overwritten.
	fmt.Fprintf(p.to, "\r%-*.*s", p.drawn, p.columns-1, bar)
	p.drawn = max(p.drawn, min(len(bar), p.columns-1))
}

// Bytes reports progress that is measured in bytes.
func (p *Progress) Bytes(done, total int64) {
	p.Update(done, total, FormatSize(done)+" of "+FormatSize(total))
}

// ShowElapsed shows text and the elapsed time, for work that reports no progress of its own. The caller must call stop
// exactly once, before it prints anything else.
func (p *Progress) ShowElapsed(text string) (stop func()) {
	start := time.Now()
	stopped := make(chan struct{})

	var showing sync.WaitGroup
	showing.Go(func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(time.Second):
				p.Update(0, UnknownTotal, fmt.Sprintf("%s (%s)", text, time.Since(start).Round(time.Second)))
			}
		}
	})

	return func() {
		close(stopped)
		showing.Wait()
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
