package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/api/request"
	"pier/internal/disk"
	"pier/test/kit/bubble"
	"pier/test/kit/stranger"
	"pier/test/kit/tier"
)

// openLog opens an audit log in dir that also records pulls.
func openLog(dir string) *Log {
	return Open(Config{
		Dir: dir, ID: "n", Name: "n", Pulls: true, Space: func(int64) error {
			return nil
		}, Max: 256 << 20, Logger: slog.New(slog.DiscardHandler),
	})
}

// read returns the audit lines that a request selects, and the cursor from which the next request continues.
func read(t testing.TB, l *Log, r client.AuditRequest) ([]client.AuditLine, string) {
	t.Helper()
	page, err := l.Read(r, nil)
	if err != nil {
		t.Fatal(err)
	}
	return page.Lines, page.Next
}

// allLines returns all lines of the log.
func allLines(t testing.TB, l *Log) []client.AuditLine {
	t.Helper()
	lines, _ := read(t, l, client.AuditRequest{Limit: maxLimit})
	return lines
}

// The audit log rate-limits refused requests per caller, and failed logins per user, so that an attacker can't hide
// password guesses in a flood of other refusals. The log tracks a bounded number of callers.
func TestRefusalsAreLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := openLog(t.TempDir())
		l.rate, l.burst = 0, 2

		for i := range 2 * maxCallers {
			l.allowRefusal(fmt.Sprint("u", i))
		}
		if n := len(l.refusals); n > maxCallers {
			t.Errorf("the log tracks %d callers, want at most %d", n, maxCallers)
		}

		refuse := func(name, claimed string) {
			x, r := request.New(httptest.NewRecorder(), httptest.NewRequest("PUT", "/", nil), time.Minute, false)
			x.Caller, x.Claimed, x.Object.Action = auth.Caller{Name: name}, claimed, "manifest"
			x.WriteHeader(http.StatusForbidden)
			l.Record(x, r)
		}

		for range 5 {
			refuse("eve", "eve")
			refuse("", "")
		}
		refuse("alice", "alice")
		refuse("", "eve")
		if len(l.lines) != 6 || l.Dropped() != 6 {
			t.Errorf("%d refusals were queued and %d dropped, want 6 of each", len(l.lines), l.Dropped())
		}
	})
}

// While the disk is slow, a flood of pull records must not fill the audit log's queue, so that changes are still
// recorded.
func TestPullsDisplaceNoChanges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := openLog(t.TempDir())
		record := func(method string) {
			x, r := request.New(httptest.NewRecorder(), httptest.NewRequest(method, "/", nil), time.Minute, false)
			x.Object.Action = "manifest"
			l.Record(x, r)
		}

		for range 2 * queueSize {
			record(http.MethodGet)
		}

		dropped := l.Dropped()
		for range queueSize / 2 {
			record(http.MethodPut)
		}
		if n := l.Dropped() - dropped; n > 0 {
			t.Errorf("%d changes were dropped after a flood of pulls, want none", n)
		}
	})
}

// After a restart the log continues, even if a crash left an incomplete line.
func TestLogContinuesAfterACrash(t *testing.T) {
	dir := t.TempDir()
	l := openLog(dir)
	for i := range 10 {
		l.write(client.AuditLine{Time: time.Unix(int64(i), 0), Action: "PUT", Status: 200 + i})
	}
	l.file.close()

	f, err := os.OpenFile(l.file.path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteString(`{"status":99`); err != nil || f.Close() != nil {
		t.Fatalf("writing an incomplete line or closing the file failed (write error: %v)", err)
	}

	if lines, _ := read(t, l, client.AuditRequest{Limit: 7}); len(lines) != 7 || lines[0].Status != 203 ||
		lines[6].Status != 209 {
		t.Errorf("newest lines = %+v, want 7 with the statuses 203 to 209", lines)
	}
	if info, err := os.Stat(l.file.path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat of the log file = %v, %v, want mode 0600", info, err)
	}

	again := openLog(dir)
	again.write(client.AuditLine{Time: time.Unix(10, 0), Action: "PUT", Status: 210})
	again.write(client.AuditLine{Time: time.Unix(11, 0), Action: "PUT", Status: 211})
	if lines := allLines(t, again); len(lines) != 12 || lines[10].Status != 210 || lines[11].Seq != 12 ||
		lines[11].Status != 211 {
		t.Errorf("lines after a restart = %+v, want 12, ending with the statuses 210 and 211", lines)
	}
}

// The audit log file has a maximum size. A flood of refused requests and pulls must not push the records of changes out
// of it.
func TestFloodDisplacesNoChange(t *testing.T) {
	l := openLog(t.TempDir())
	l.file.max = 100_000
	l.write(client.AuditLine{Time: time.Unix(1, 0), Action: "DELETE manifest", Status: 202})

	for i := range 2000 {
		l.write(client.AuditLine{Time: time.Unix(2, 0), Action: "PUT manifest", Status: 403, Principal: "eve"})
		l.write(client.AuditLine{Time: time.Unix(2, int64(i)), Action: "GET blob", Status: 200})
		if i%100 == 0 {
			if info, err := os.Stat(l.file.path); err != nil || info.Size() > l.file.max {
				t.Fatalf("Stat of the log after %d lines = %+v, %v, want at most %d bytes", 2*i, info, err, l.file.max)
			}
		}
	}

	lines := allLines(t, l)
	last := lines[len(lines)-1]
	if lines[0].Status != 202 || len(lines) < 200 || last.Seq != 4001 {
		t.Errorf("%d lines are left, from %+v to %+v, want at least 200, from the deletion to line 4001",
			len(lines), lines[0], last)
	}

	if lines, _ := read(t, l, client.AuditRequest{Principal: "eve", Limit: 3}); len(lines) != 3 || lines[2].Status != 403 {
		t.Errorf("eve's newest lines = %+v, want 3 refusals", lines)
	}
}

// While old lines are being removed from the audit log file, new writes don't block and no new line is lost.
func TestWritesDuringLogShorteningAreNotBlockedOrLost(t *testing.T) {
	l := openLog(t.TempDir())
	l.file.max = 100_000
	write := func() { l.write(client.AuditLine{Time: time.Unix(1, 0), Action: "PUT manifest", Status: 201}) }

	for l.file.done == nil {
		write()
	}

	copied, before := l.file.done, l.last.Load()
	l.file.done = make(chan error, 1) // Simulate a shortening of the file that is still running.
	for range 10 {
		write()
	}

	l.file.done <- <-copied
	write()

	lines := allLines(t, l)
	if l.file.done != nil || l.Dropped() > 0 || lines[0].Seq == 1 || lines[len(lines)-1].Seq != before+11 {
		t.Errorf("the log has %d lines, from %+v to %+v, want it shortened, with no drops and %d as the last line",
			len(lines), lines[0], lines[len(lines)-1], before+11)
	}
	for i, line := range lines {
		if line.Seq != lines[0].Seq+uint64(i) {
			t.Fatalf("sequence number = %d at index %d, want consecutive numbers", line.Seq, i)
		}
	}
}

// A reader that polls the audit log gets each line exactly once, even while old lines are being removed. If the log is
// replaced by a new one, the reader gets the new log from its beginning.
func TestFollowingReaderGetsEachLineOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := openLog(t.TempDir())
		l.file.max = 400_000
		l.write(client.AuditLine{Time: time.Now().Add(-101 * time.Hour), Action: "PUT", Status: 200})
		_, next := read(t, l, client.AuditRequest{})

		var seen []int
		for i := 1; i <= 100; i++ {
			l.write(client.AuditLine{
				Time: time.Now().Add(time.Duration(i-100) * time.Hour), Action: []string{"PUT", "GET"}[i%3%2],
				Status: []int{200, 400}[i%2] + i%100, Repository: strings.Repeat("x", 30000)[:3000*(1+i%9)],
			})
			for i%10 == 0 {
				var lines []client.AuditLine
				lines, next = read(t, l, client.AuditRequest{After: next, Limit: 3})
				for _, line := range lines {
					seen = append(seen, line.Status%100)
				}
				if len(lines) < 3 {
					break
				}
			}
		}

		if len(seen) != 100 {
			t.Fatalf("the reader got %d lines, want 100: %v", len(seen), seen)
		}
		for i, n := range seen {
			if n != (i+1)%100 {
				t.Fatalf("the reader that followed the log saw the lines %v, want 100 lines in order", seen)
			}
		}

		if lines, _ := read(t, l, client.AuditRequest{After: `{"n":10000}`, Limit: 200}); len(lines) != len(allLines(t,
			l)) {
			t.Errorf("reading from a position beyond the log's end returned %d lines, want the whole log", len(lines))
		}

		if lines, _ := read(t, l, client.AuditRequest{Since: time.Now().Add(-90 * time.Minute),
			Limit: 200}); len(lines) != 2 {
			t.Errorf("got %d lines of the last 90 minutes, want 2", len(lines))
		}
	})
}

// A page of audit results stays small even if its lines are long, as they are when API calls name thousands of tags.
func TestPagesOfLongLinesAreBounded(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		l := openLog(t.TempDir())
		_, next := read(t, l, client.AuditRequest{})

		const lines = 500
		for range lines {
			l.write(client.AuditLine{Action: "PUT", Status: 200, Time: time.Now(), Target: strings.Repeat("x", 32<<10)})
		}

		if newest, _ := read(t, l, client.AuditRequest{Limit: 1000}); len(newest) != lines || len(newest[0].Target) > 2<<10 {
			t.Errorf("the newest page has %d lines, and its first target %d bytes, want 500 lines and at most 2 KiB",
				len(newest), len(newest[0].Target))
		}

		for seen := 0; seen < lines; {
			var page []client.AuditLine
			page, next = read(t, l, client.AuditRequest{After: next, Limit: 1000})
			if len(page) == 0 || len(page) > 200 || len(page[0].Target) != 32<<10 {
				t.Fatalf("the page after %d lines has %d lines, want 1 to 200 with complete targets", seen, len(page))
			}
			seen += len(page)
		}
	})
}

// Readers can go back in the log, and choose one kind of line.
func TestLogCanBePagedBackwardsAndFiltered(t *testing.T) {
	l := openLog(t.TempDir())
	for i := range 3000 {
		l.write(client.AuditLine{
			Time: time.Unix(int64(i), 0), Action: []string{"PUT tag", "GET tag", "PUT tag"}[i%3],
			Status: []int{200, 200, 403}[i%3],
		})
	}

	for first, only := range []string{"changes", "pulls", "refusals"} {
		count := 0
		for before := (time.Time{}); ; count++ {
			lines, _ := read(t, l, client.AuditRequest{Only: only, Before: before, Limit: 100})
			if len(lines) == 0 {
				break
			}
			if want := int64(3000 - 300*(count+1) + first); len(lines) != 100 || lines[0].Time.Unix() != want {
				t.Fatalf("page %d of %s has %d lines from %d, want 100 from %d",
					count, only, len(lines), lines[0].Time.Unix(), want)
			}
			before = lines[0].Time
		}

		if count != 10 {
			t.Errorf("the filter %q returned %d pages, want 10", only, count)
		}
	}

	if _, err := l.Read(client.AuditRequest{Only: "all"}, nil); err == nil {
		t.Error("Read accepted the invalid filter \"all\", want an error")
	}
}

// BenchmarkRead measures reading the newest lines of a long audit log, which should touch only the end of the file.
func BenchmarkRead(b *testing.B) {
	l := openLog(b.TempDir())
	for l.file.size < 64<<20 {
		l.write(client.AuditLine{
			Time: time.Now(), Action: "PUT manifest", Status: 201, Principal: "alice", Repository: "team/app",
		})
	}
	for name, r := range map[string]client.AuditRequest{"newest": {}, "none": {Principal: "bob"}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				read(b, l, r)
			}
		})
	}
}

// If the audit log can't be written, callers aren't delayed. The dropped lines are counted, and the problem is logged
// once.
func TestDropsAreCounted(t *testing.T) {
	var log bytes.Buffer
	l := openLog(filepath.Join(t.TempDir(), "gone"))
	l.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	for range queueSize + 7 {
		l.add(client.AuditLine{Action: http.MethodPut}, true)
	}
	if l.Dropped() != 7 {
		t.Errorf("a full queue dropped %d lines, want 7", l.Dropped())
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := l.Run(ctx); err != nil || l.Dropped() != queueSize+7 {
		t.Errorf("Run with an unwritable file dropped %d lines and returned %v, want %d and no error",
			l.Dropped(), err, queueSize+7)
	}
	if n := strings.Count(log.String(), "can't write"); n != 1 {
		t.Errorf("the write error was logged %d times, want once: %s", n, log.String())
	}
}

// On a full disk, the audit log drops the records of refusals and pulls, but still records changes, which may free
// space. The file stays below its maximum size.
func TestFullDiskRecordsOnlyChanges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := openLog(t.TempDir())
		l.file.space = func(int64) error { return errors.New("full") }
		l.file.max = 10_000
		l.write(client.AuditLine{Time: time.Now(), Action: "GET blob", Status: 200})
		l.write(client.AuditLine{Time: time.Now(), Action: "PUT manifest", Status: 403})
		for range 1000 {
			l.write(client.AuditLine{Time: time.Now(), Action: "DELETE manifest", Status: 202})
		}
		lines := allLines(t, l)
		if len(lines) == 0 || lines[0].Action != "DELETE manifest" || lines[len(lines)-1].Seq != 1000 || l.Dropped() != 2 {
			t.Errorf("lines on a full disk = %+v with %d dropped, want only deletions up to line 1000, and 2 dropped",
				lines, l.Dropped())
		}
		if info, err := os.Stat(l.file.path); err != nil || info.Size() > l.file.max {
			t.Errorf("Stat of the log on a full disk = %+v, %v, want at most %d bytes", info, err, l.file.max)
		}
	})
}

// Overlong and invalid lines don't hide the lines after them.
func TestDamagedLinesAreSkipped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := openLog(t.TempDir())
		l.write(client.AuditLine{Time: time.Now(), Action: "PUT", Status: 201})
		if _, err := io.WriteString(l.file.f, strings.Repeat("x", 3*maxLine)+"\nnonsense\n"); err != nil {
			t.Fatal(err)
		}
		l.write(client.AuditLine{Time: time.Now(), Action: "PUT", Status: 202})
		if lines := allLines(t, l); len(lines) != 2 || lines[1].Status != 202 {
			t.Errorf("lines of a damaged log = %+v, want the two valid ones", lines)
		}
	})
}

func TestShorteningTheLogDoesNotOverwriteLinkedFiles(t *testing.T) {
	for _, link := range stranger.Links() {
		l := openLog(t.TempDir())
		l.file.max = 10_000
		link(t, l.file.path+disk.TempSuffix)
		for range 500 {
			l.write(client.AuditLine{Time: time.Unix(1, 0), Action: "GET blob", Status: 200})
		}
		l.file.end()
		if n := len(allLines(t, l)); n == 0 || n == 500 {
			t.Errorf("%d of 500 lines are left after shortening, want some but not all", n)
		}
	}
}
