package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"
)

const (
	// barInterval is how often a terminal gets a new bar, and lineInterval how often a log gets a new line.
	barInterval, lineInterval = 200 * time.Millisecond, 10 * time.Second
	barWidth                  = 20
)

// progress shows how far a long command is: as a bar on a terminal, and as lines elsewhere. A command that ends within
// the first interval shows nothing. It is safe for concurrent use.
type progress struct {
	to       io.Writer
	columns  int // of the terminal, or 0
	interval time.Duration

	mu    sync.Mutex
	shown time.Time
	drawn int // the length of the bar that is on the screen
}

// newProgress returns a progress on standard error. Call clear before printing anything else.
func newProgress(cmd *cobra.Command) *progress {
	p := &progress{to: cmd.ErrOrStderr(), interval: lineInterval, shown: time.Now()}
	if stripper, ok := p.to.(escapeStripper); ok && stripper.to == os.Stderr {
		if columns, _, err := term.GetSize(int(os.Stderr.Fd())); err == nil && columns > 0 {
			p.to, p.columns, p.interval = os.Stderr, columns, barInterval // the stripper would replace \r
		}
	}
	return p
}

// update reports that done of total units are finished. The text describes them, such as "12 of 640 tags".
func (p *progress) update(done, total int64, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.shown) < p.interval {
		return
	}
	p.shown = time.Now()
	percent := int(min(max(float64(done)/float64(max(total, 1)), 0), 1) * 100)
	var line strings.Builder
	fmt.Fprintf(escapeStripper{&line}, "%3d %%  %s", percent, text)
	if p.columns == 0 {
		fmt.Fprintln(p.to, line.String())
		return
	}
	bar := fmt.Sprintf("[%-*s] %s", barWidth, strings.Repeat("=", percent*barWidth/100), line.String())
	fmt.Fprintf(p.to, "\r%-*.*s", p.drawn, p.columns-1, bar) // a longer line would wrap
	p.drawn = max(p.drawn, min(len(bar), p.columns-1))
}

// bytes is update for a number of bytes.
func (p *progress) bytes(done, total int64) { p.update(done, total, size(done)+" of "+size(total)) }

// clear removes the bar from the terminal. The next update draws it again.
func (p *progress) clear() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drawn > 0 {
		fmt.Fprintf(p.to, "\r%*s\r", p.drawn, "")
		p.drawn = 0
	}
}
