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
)

const (
	defaultLimit = 100
	maxLimit     = 10_000
	// A line may list thousands of tags. In answers with more than defaultLimit lines, each list has at most shortList
	// bytes. A reader that follows the log gets whole lines, and its page ends after followBytes.
	shortList   = 1 << 10
	followBytes = 2 << 20

	firstRead = 64 << 10    // bytes at the end of the file that a query reads first
	clockSkew = time.Minute // by which lines may be out of order in time
)

// position has, by node ID, the number of the last line that a reader got from that node. Pages carry it as JSON.
type position map[string]uint64

func (p position) String() string {
	text, _ := json.Marshal(p)
	return string(text)
}

// query selects the newest lines, at most limit. With follow, it selects the oldest lines with a number above after.
type query struct {
	client.AuditRequest
	limit        int
	follow       bool
	after, until uint64
}

func parse(r client.AuditRequest) (q query, known position, err error) {
	q = query{AuditRequest: r, limit: cmp.Or(r.Limit, defaultLimit), follow: r.After != ""}
	if q.limit < 1 || q.limit > maxLimit {
		return q, nil, apierr.New(400, apierr.Invalid, "limit: want 1 to %d", maxLimit)
	}
	if q.Only != "" && !slices.Contains(kindNames[:], q.Only) {
		return q, nil, apierr.New(400, apierr.Invalid, "only: want %s", strings.Join(kindNames[:], ", "))
	}
	if q.follow && json.Unmarshal([]byte(r.After), &known) != nil {
		return q, nil, apierr.New(400, apierr.Invalid, `after: want the value of "next" from the previous page`)
	}
	return q, known, nil
}

// Read returns the lines of this node that a request selects. If the request follows the log but has no position for
// this node, it gets only lines that are written after this call. It returns an *apierr.Error for an invalid request.
func (l *Log) Read(r client.AuditRequest) (client.AuditPage, error) {
	page := client.AuditPage{Lines: []client.AuditLine{}}
	q, known, err := parse(r)
	if err != nil {
		return page, err
	}
	q.until = l.last.Load() // a line that is being written now belongs to the next page
	next, ok := q.until, false
	if q.after, ok = known[l.cfg.ID]; !ok {
		q.after = q.until
	} else if q.after > q.until {
		q.after = 0 // the log was deleted since
	}
	if !q.follow || q.after < q.until {
		lines, err := l.file.find(q)
		if errors.Is(err, errEnough) {
			next, err = lines[len(lines)-1].Seq, nil
		}
		if err != nil {
			return page, err
		}
		page.Lines = append(page.Lines, lines...)
	}
	page.Next = position{l.cfg.ID: next}.String()
	return page, nil
}

// Merge returns one page with the lines of several nodes, ordered by time. A node that didn't answer keeps its
// position, so a later page has its lines. Merge returns an *apierr.Error for an invalid request.
func Merge(r client.AuditRequest, pages []client.AuditPage) (client.AuditPage, error) {
	q, known, err := parse(r)
	all := client.AuditPage{Lines: []client.AuditLine{}}
	for _, p := range pages {
		all.Lines = append(all.Lines, p.Lines...)
		all.Unreachable = append(all.Unreachable, p.Unreachable...)
		_ = json.Unmarshal([]byte(p.Next), &known) // adds the node's position
	}
	all.Next = known.String()
	slices.SortStableFunc(all.Lines, func(x, y client.AuditLine) int { return x.Time.Compare(y.Time) })
	if !q.follow {
		all.Lines = all.Lines[max(0, len(all.Lines)-q.limit):]
	}
	return all, err
}

// find returns the lines that a query selects, oldest first. It reads the end of the file, and more only if it must.
func (f *file) find(q query) ([]client.AuditLine, error) {
	info, err := os.Stat(f.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for n := int64(firstRead); ; n *= 8 {
		from := max(info.Size()-n, 0)
		found, complete, err := f.findFrom(from, q)
		if err != nil || complete || from == 0 {
			return found, err
		}
	}
}

// errEnough ends a scan early. find returns it with the lines if a page of a followed log is full.
var errEnough = errors.New("enough lines")

func truncateList(list string) string {
	if len(list) <= shortList {
		return list
	}
	return strings.ToValidUTF8(list[:shortList], "") + "…"
}

// findFrom is like find, but reads only the lines after an offset. complete reports that no earlier lines are needed.
func (f *file) findFrom(from int64, q query) (found []client.AuditLine, complete bool, err error) {
	first, size := true, 0
	err = f.scan(from, math.MaxInt64, func(line []byte) error {
		var l client.AuditLine
		relevant := bytes.Contains(line, []byte(q.Principal)) && bytes.Contains(line, []byte(q.Repository)) &&
			(q.Only == "" || q.Only == kindNames[kindOf(line)])
		if !relevant && !first || json.Unmarshal(line, &l) != nil {
			return nil
		}
		if first {
			first = false
			complete = q.follow && l.Seq <= q.after+1 || !q.Since.IsZero() && l.Time.Before(q.Since.Add(-clockSkew))
			if q.follow && !complete && from > 0 {
				return errEnough
			}
		}
		if !relevant || !q.selects(l) {
			return nil
		}
		if !q.follow && q.limit > defaultLimit {
			l.Target, l.Reference = truncateList(l.Target), truncateList(l.Reference)
		}
		found = append(found, l)
		if size += len(line); q.follow && (len(found) == q.limit || size > followBytes) {
			return errEnough
		}
		if len(found) >= 2*q.limit {
			found = slices.Delete(found, 0, len(found)-q.limit)
		}
		return nil
	})
	if errors.Is(err, errEnough) && len(found) == 0 {
		err = nil
	}
	found = found[max(0, len(found)-q.limit):]
	return found, complete || !q.follow && len(found) == q.limit, err
}

func (q query) selects(l client.AuditLine) bool {
	return l.Seq <= q.until && (!q.follow || l.Seq > q.after) && l.Time.After(q.Since) &&
		(q.Before.IsZero() || l.Time.Before(q.Before)) &&
		(q.Principal == "" || l.Principal == q.Principal || l.Claimed == q.Principal) &&
		(q.Repository == "" || l.Repository == q.Repository)
}
