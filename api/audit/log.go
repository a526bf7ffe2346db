package audit

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/api/client"
	"pier/api/request"
)

const (
	fileName  = "audit.log"
	queueSize = 4096

	refusalRate  = 10 // lines a second for the refusals of one caller; callers without a known name share one limit
	refusalBurst = 1000
	maxCallers   = 1000 // callers with a limiter
)

// Config configures a Log.
type Config struct {
	Dir    string
	ID     string              // of this node
	Name   string              // of this node, for the lines
	Pulls  bool                // record pulls too
	Space  func(n int64) error // returns an error if the disk has no space for n bytes
	Max    int64               // bytes of the file
	Logger *slog.Logger
}

// Log is the audit log of this node.
type Log struct {
	cfg     Config
	file    *file
	lines   chan client.AuditLine
	dropped atomic.Uint64
	last    atomic.Uint64  // number of the last line; only Run changes it
	faults  rate.Sometimes // limits messages to the logger

	mu       sync.Mutex
	refusals map[string]*rate.Limiter // by the caller: see allowRefusal
	rate     rate.Limit
	burst    int
}

// Open returns the audit log of a node, which Run writes.
func Open(cfg Config) *Log {
	l := &Log{
		cfg: cfg, lines: make(chan client.AuditLine, queueSize), faults: rate.Sometimes{Interval: time.Minute},
		file:     &file{path: filepath.Join(cfg.Dir, fileName), space: cfg.Space, max: cfg.Max},
		refusals: make(map[string]*rate.Limiter), rate: refusalRate, burst: refusalBurst,
	}
	newest, err := l.file.find(query{limit: 1, until: math.MaxUint64})
	if err != nil {
		cfg.Logger.Error("can't read the audit log", "err", err)
	}
	for _, line := range newest {
		l.last.Store(line.Seq)
	}
	return l
}

// Dropped returns how many lines were not written.
func (l *Log) Dropped() uint64 { return l.dropped.Load() }

// Record writes a finished request if it is a change, a copy of the state or a refusal. If Config.Pulls is set, it also
// writes pulls.
func (l *Log) Record(x *request.Info, r *http.Request) {
	if x.Route == request.RoutePeer {
		return // the relaying node records the request
	}
	if x.LoginIgnored && x.Claimed != "" { // the answer doesn't show that the login has failed
		l.record(x, r, http.StatusUnauthorized)
	}
	l.record(x, r, x.Status())
}

func (l *Log) record(x *request.Info, r *http.Request, status int) {
	o := x.Object
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	refused := status == http.StatusForbidden || status == http.StatusUnauthorized && x.Login
	// An incomplete upload changes nothing yet. Clients could send any number of empty chunks, and fill the disk with
	// lines.
	incomplete := strings.HasPrefix(o.Action, "upload") && status < http.StatusBadRequest && status != http.StatusCreated
	changes := o.Action != "" && !reads && !incomplete && status != http.StatusMethodNotAllowed
	pulls := l.cfg.Pulls && reads && (o.Action == "manifest" || o.Action == "blob")
	copies := o.Action == client.Prefix+client.PathState // the state has the hashes of all passwords
	if !refused && !changes && !pulls && !copies {
		return
	}
	if status >= http.StatusBadRequest && !l.allowRefusal(cmp.Or(x.Caller.Name, x.Claimed+"?")) {
		l.dropped.Add(1)
		return
	}
	line := client.AuditLine{
		Time: time.Now().UTC(), Node: l.cfg.Name, Address: x.Address, Request: x.ID,
		Principal: x.Caller.Name, Kind: string(x.Caller.Kind), Provider: x.Caller.Provider,
		Action: request.KnownMethod(r) + " " + cmp.Or(o.Action, x.Route), Status: status,
		Repository: o.Repository, Reference: o.Reference, Digest: o.Digest, Target: o.Target,
	}
	if d, err := digest.Parse(x.Header().Get("Docker-Content-Digest")); err == nil {
		line.Digest = d.String()
	}
	if line.Principal == "" {
		line.Claimed = x.Claimed
	}
	l.add(line, changes && status < http.StatusBadRequest)
}

// allowRefusal reports whether one more refusal of a caller may be written now, so that no caller displaces the
// refusals of others. For a failed login as NAME, name is "NAME?".
func (l *Log) allowRefusal(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	limiter, ok := l.refusals[name]
	if !ok {
		if len(l.refusals) >= maxCallers {
			clear(l.refusals) // only a caller with a thousand users could reset its own limit this way
		}
		limiter = rate.NewLimiter(l.rate, l.burst)
		l.refusals[name] = limiter
	}
	return limiter.Allow()
}

// add queues a line, or drops it if the queue is full. Half of the queue is only for changes, so that a flood of pulls
// doesn't displace them while the disk is slow.
func (l *Log) add(line client.AuditLine, isChange bool) {
	if !isChange && len(l.lines) >= queueSize/2 {
		l.dropped.Add(1)
		return
	}
	select {
	case l.lines <- line:
	default:
		l.dropped.Add(1)
	}
}

// Run writes lines until ctx ends, and then the rest of the queue.
func (l *Log) Run(ctx context.Context) error {
	defer l.file.end()
	for {
		select {
		case line := <-l.lines:
			l.write(line)
		case <-ctx.Done():
			for len(l.lines) > 0 {
				l.write(<-l.lines)
			}
			return nil
		}
	}
}

func (l *Log) write(line client.AuditLine) {
	line.Seq = l.last.Load() + 1
	if err := l.file.append(line); err != nil {
		l.dropped.Add(1)
		l.faults.Do(func() { l.cfg.Logger.Error("can't write the audit log; its lines are dropped", "err", err) })
		return
	}
	l.last.Store(line.Seq)
}
