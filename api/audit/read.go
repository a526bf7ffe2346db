package audit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"pier/api/apierr"
	"pier/api/client"
	"pier/internal/model"
	"pier/internal/pattern"
)

const (
	// defaultLimit and maxLimit are the default and the maximum number of lines on a page.
	defaultLimit = 100
	maxLimit     = 10_000

	// A single line may list thousands of tags. If a query asks for more than defaultLimit lines, each such list is
	// truncated to shortList bytes.
	shortList = 1 << 10
	// Lines are never truncated for a client that follows the log. Instead, that client's page ends once it exceeds
	// followBytes.
	followBytes = 2 << 20

	// firstRead is how many bytes at the end of the file a query examines before it looks further back.
	firstRead = 64 << 10
	// clockSkew is how far the timestamps in the file may be out of order.
	clockSkew = time.Minute
)

// position is the cursor of a client that follows the log. It maps each node's ID to the sequence number of the last
// line that the client has received from that node.
type position map[string]uint64

// String encodes the position as JSON, for client.AuditPage.Next.
func (p position) String() string {
	text, _ := json.Marshal(p)
	return string(text)
}

// query is a validated request for lines. It normally selects the newest lines that match its filters. If follow is
// set, it selects the oldest matching lines that the client hasn't seen yet.
type query struct {
	client.AuditRequest
	limit  int // the maximum number of lines
	follow bool
	after  uint64 // with follow, the last sequence number that the client has seen
	until  uint64 // the highest sequence number to return

	namespaces Namespaces
	resets     Resets
}

// parse validates a request. If the request follows the log, parse also returns its cursor.
func parse(r client.AuditRequest) (q query, cursor position, err error) {
	q = query{AuditRequest: r, limit: cmp.Or(r.Limit, defaultLimit), follow: r.After != ""}
	if q.limit < 1 || q.limit > maxLimit {
		return q, nil, apierr.New(400, apierr.Invalid, "invalid limit: want 1 to %d", maxLimit)
	}

	if q.Only != "" && !slices.Contains(kindNames[:], q.Only) {
		return q, nil, apierr.New(400, apierr.Invalid,
			`invalid value for "only": want one of %s`, strings.Join(kindNames[:], ", "))
	}

	for _, text := range []string{r.Repository, r.Pattern} {
		if _, err := pattern.Parse(text); err != nil && text != "" {
			return q, nil, model.Blame("repository", apierr.New(400, apierr.Invalid, "%v", err))
		}
	}

	if q.follow {
		if err := json.Unmarshal([]byte(r.After), &cursor); err != nil {
			return q, nil, apierr.New(400, apierr.Invalid, `set "after" to the value of "next" from the previous page`)
		}
	}

	q.namespaces, err = ParseNamespaces(r.Namespace)
	return q, cursor, err
}

// Read returns the lines of this node's log that match a request, oldest first. If the request follows the log, but its
// cursor has no entry for this node, following starts at the current end of the log.
//
// Read returns an *apierr.Error if the request is invalid, and also fails if the file can't be read.
func (l *Log) Read(r client.AuditRequest, resets Resets) (client.AuditPage, error) {
	page := client.AuditPage{Lines: []client.AuditLine{}}
	q, cursor, err := parse(r)
	if err != nil {
		return page, err
	}
	q.resets = resets

	// Lines that are written from now on belong to the next page.
	q.until = l.last.Load()

	lastSeen, ok := cursor[l.cfg.ID]
	switch {
	case !ok:
		q.after = q.until
	case lastSeen > q.until:
		// The file was deleted after the client's previous page, and the sequence numbers have started over.
		q.after = 0
	default:
		q.after = lastSeen
	}

	next := q.until
	nothingNew := q.follow && q.after == q.until
	if !nothingNew {
		lines, err := l.file.find(q)
		if errors.Is(err, errPageFull) {
			next = lines[len(lines)-1].Seq
			page.More = true
		} else if err != nil {
			return page, err
		}
		page.Lines = append(page.Lines, lines...)
	}

	until, err := l.file.completeSince()
	if err != nil {
		return page, err
	}
	if !until.IsZero() {
		page.Gaps = []client.AuditGap{{Reason: client.GapLines, Node: l.cfg.Name, Until: until}}
	}

	if !l.cfg.Pulls && (q.Only == "" || q.Only == "pulls") {
		page.WithoutPulls = []string{l.cfg.Name}
	}

	page.Next = position{l.cfg.ID: next}.String()
	return page, nil
}

// lastLines returns the last n lines, or all lines if there are fewer.
func lastLines(lines []client.AuditLine, n int) []client.AuditLine {
	return lines[max(0, len(lines)-n):]
}

// find returns the lines that a query selects, oldest first. It searches the end of the file first, and widens the
// search only if necessary. If the query follows the log and its page fills up, find returns that page together with
// errPageFull.
func (f *file) find(q query) ([]client.AuditLine, error) {
	info, err := os.Stat(f.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	for window := int64(firstRead); ; window *= 8 {
		from := max(info.Size()-window, 0)
		found, complete, err := f.findFrom(from, q)
		if err != nil || complete || from == 0 {
			return found, err
		}
	}
}

// These errors stop a scan early when a client follows the log. They never reach the client.
var (
	errPageFull       = errors.New("the page of audit lines is full")
	errStartedTooLate = errors.New("the search started after the first wanted line")
)

// shorten truncates the lists in a line if the query asks for many lines at once.
func (q query) shorten(line client.AuditLine) client.AuditLine {
	if !q.follow && q.limit > defaultLimit {
		line.Target = truncateList(line.Target)
		line.Reference = truncateList(line.Reference)
	}
	return line
}

// truncateList cuts a long list of tags down to shortList bytes, and marks the cut with an ellipsis.
func truncateList(list string) string {
	if len(list) <= shortList {
		return list
	}
	return strings.ToValidUTF8(list[:shortList], "") + "…"
}

// findFrom is like find, but searches only the lines from a byte offset on. complete is true if earlier lines couldn't
// change the result.
func (f *file) findFrom(from int64, q query) (found []client.AuditLine, complete bool, err error) {
	s := search{query: q, from: from}
	err = f.scan(from, math.MaxInt64, s.visit)
	if errors.Is(err, errStartedTooLate) {
		return nil, false, nil
	}

	found = lastLines(s.found, q.limit)
	hasEnough := !q.follow && len(found) == q.limit
	return found, s.startedEarlyEnough || hasEnough, err
}

// search collects the results of a query during one scan of the file.
type search struct {
	query
	from int64 // the byte offset at which the scan starts

	sawFirstLine       bool
	startedEarlyEnough bool // no line before the offset can match the query
	found              []client.AuditLine
	size               int // the encoded size of the matching lines, in bytes
}

// visit examines one encoded line of the file, and skips it if it is corrupt.
func (s *search) visit(encoded []byte) error {
	// The first line is decoded even if it can't match, because it shows how far back the scan has started.
	alreadySeen := s.follow && sequenceOf(encoded) <= s.after
	mayMatch := !alreadySeen && s.mayMatch(encoded)
	if !mayMatch && s.sawFirstLine {
		return nil
	}

	var line client.AuditLine
	if json.Unmarshal(encoded, &line) != nil {
		return nil
	}

	if !s.sawFirstLine {
		s.sawFirstLine = true
		s.startedEarlyEnough = s.excludesAllBefore(line)
		if s.follow && !s.startedEarlyEnough && s.from > 0 {
			return errStartedTooLate
		}
	}

	if !mayMatch || !s.selects(line) {
		return nil
	}
	return s.add(line, len(encoded))
}

// add appends a matching line to the results. It returns errPageFull if the query follows the log and its page is now
// full.
func (s *search) add(line client.AuditLine, size int) error {
	s.found = append(s.found, s.shorten(line))
	s.size += size
	if s.follow && (len(s.found) == s.limit || s.size > followBytes) {
		return errPageFull
	}

	// Only the newest lines will be returned, so drop older ones from time to time to save memory.
	if len(s.found) >= 2*s.limit {
		s.found = slices.Delete(s.found, 0, len(s.found)-s.limit)
	}

	return nil
}

// mayMatch applies the filter for the kind of line, and rules out most other mismatches without the cost of decoding
// the line.
func (q query) mayMatch(encoded []byte) bool {
	for _, text := range []string{q.Principal, q.Repository, pattern.Pattern(q.Pattern).Prefix()} {
		if !bytes.Contains(encoded, []byte(text)) {
			return false
		}
	}

	isMentioned := func(namespace pattern.Namespace) bool { return bytes.Contains(encoded, []byte(namespace)) }
	if len(q.namespaces) > 0 && !slices.ContainsFunc(q.namespaces, isMentioned) {
		return false
	}

	return q.Only == "" || q.Only == kindNames[kindOf(encoded)]
}

// excludesAllBefore reports whether all lines that precede the given line in the file are too old for the query.
func (q query) excludesAllBefore(line client.AuditLine) bool {
	alreadySeen := q.follow && line.Seq <= q.after+1
	tooOld := !q.Since.IsZero() && line.Time.Before(q.Since.Add(-clockSkew))
	return alreadySeen || tooOld
}

// selects reports whether a line passes the query's filters, apart from the filter for its kind.
func (q query) selects(line client.AuditLine) bool {
	inSequence := line.Seq <= q.until && (!q.follow || line.Seq > q.after)
	return inSequence && q.matches(line) && !q.isOfEarlierTeam(line, sourceNode)
}

// matches is like selects, but ignores the sequence number. It applies the filters to the redacted line, so that they
// can't be used to guess what an owner may not see.
func (q query) matches(line client.AuditLine) bool {
	line, visible := q.namespaces.redact(line)

	inPeriod := line.Time.After(q.Since) && (q.Before.IsZero() || line.Time.Before(q.Before))
	byPrincipal := q.Principal == "" || line.Principal == q.Principal || line.Claimed == q.Principal
	inRepository := q.Repository == "" || line.Repository == q.Repository
	inPattern := q.Pattern == "" || (line.Repository != "" && pattern.Pattern(q.Pattern).Match(line.Repository))

	return visible && inPeriod && byPrincipal && inRepository && inPattern
}
