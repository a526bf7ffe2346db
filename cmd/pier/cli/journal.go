package cli

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"regexp"
	"syscall"
)

// lineKind matches the level of a log line in either format, or the first word of a command's error or warning.
var lineKind = regexp.MustCompile(`^(?:time=\S+ level=|\{"time":"[^"]+","level":")([A-Z]+)|^(pier|warning): `)

// journalPrefixes maps the matches of lineKind to the prefixes of sd-daemon(3). A line without a prefix has the
// priority "info".
var journalPrefixes = map[string]string{"ERROR": "<3>", "pier": "<3>", "WARN": "<4>", "warning": "<4>", "DEBUG": "<7>"}

// WithJournalPriorities returns a writer that tells systemd's journal the priority of each line, for `journalctl -p`.
// It returns w itself unless w leads directly to the journal.
func WithJournalPriorities(w io.Writer) io.Writer {
	file, ok := w.(*os.File)
	if !ok {
		return w
	}

	info, err := file.Stat()
	if err != nil {
		return w
	}

	// A process inherits the variable even if its output is redirected, so the device and the inode must match.
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Getenv("JOURNAL_STREAM") != fmt.Sprintf("%d:%d", stat.Dev, stat.Ino) {
		return w
	}

	return journalWriter{w}
}

type journalWriter struct{ to io.Writer }

// Write adds a prefix to each line. All lines of a message get the priority of the first. Write returns the error of
// the underlying writer.
func (j journalWriter) Write(text []byte) (int, error) {
	var prefixed []byte
	var prefix string

	for line := range bytes.Lines(text) {
		if match := lineKind.FindSubmatch(line); match != nil {
			prefix = journalPrefixes[string(match[1])+string(match[2])]
		}

		prefixed = append(prefixed, prefix...)
		prefixed = append(prefixed, line...)
	}

	if _, err := j.to.Write(prefixed); err != nil {
		return 0, err
	}

	return len(text), nil
}
