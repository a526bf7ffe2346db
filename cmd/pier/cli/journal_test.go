package cli

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

func TestJournalGetsThePriorityOfEachLine(t *testing.T) {
	// A node writes its log in batches.
	var batch strings.Builder
	for _, handler := range []slog.Handler{slog.NewTextHandler(&batch, nil), slog.NewJSONHandler(&batch, nil)} {
		logger := slog.New(handler)
		logger.Warn("slow")
		logger.Info("request", "level", "ERROR")
		logger.Error("broken")
	}
	batch.WriteString("warning: old\npier: invalid settings:\nlisten: want a port\n")

	var journal strings.Builder
	fmt.Fprint(journalWriter{&journal}, &batch)

	prefix := regexp.MustCompile(`(?m)^(<\d>)?.+\n`)
	const want = "<4>,,<3>,<4>,,<3>,<4>,<3>,<3>,"
	if got := prefix.ReplaceAllString(journal.String(), "$1,"); got != want {
		t.Errorf("the prefixes = %s, want %s:\n%s", got, want, &journal)
	}
}

func TestOnlyTheJournalGetsPriorities(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	var stat syscall.Stat_t
	if err := syscall.Stat(file.Name(), &stat); err != nil {
		t.Fatal(err)
	}

	for stream, want := range map[string]bool{"": false, "0:0": false, fmt.Sprintf("%d:%d", stat.Dev, stat.Ino): true} {
		t.Setenv("JOURNAL_STREAM", stream)
		if _, got := WithJournalPriorities(file).(journalWriter); got != want {
			t.Errorf("with JOURNAL_STREAM=%s, lines get priorities: %v, want %v", stream, got, want)
		}
	}
}
