package audit

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/api/client"
	"pier/api/request"
	"pier/internal/disk"
	"pier/internal/outcome"
	"pier/internal/redact"
)

const (
	fileName = "audit.log"
	// queueSize is how many lines may be waiting to be written.
	queueSize = 4096

	// The log records refusalRate refusals per second for each caller, with bursts of up to refusalBurst. All callers
	// without a known name share one limit.
	refusalRate  = 10
	refusalBurst = 1000
	// maxCallers is how many callers' rate limiters are kept in memory.
	maxCallers = 1000
)

// Config configures a Log.
type Config struct {
	Dir    string              // the directory that holds the log file
	ID     string              // this node's ID
	Name   string              // this node's name, which appears in each line
	Pulls  bool                // whether to record pulls as well
	Space  func(n int64) error // returns an error if the disk has no space for n more bytes
	Max    int64               // the maximum size of the file, in bytes
	Logger *slog.Logger

	// Outcomes receives the results of the background work. It may be nil.
	Outcomes *outcome.Tracker
}

// Log is the audit log of one node. It is safe for concurrent use.
type Log struct {
	cfg     Config
	file    *file
	lines   chan client.AuditLine // the queue of lines for Run to write
	dropped atomic.Uint64
	last    atomic.Uint64  // the sequence number of the last written line; only Run advances it
	faults  rate.Sometimes // limits how often write errors are logged

	unreplicated atomic.Uint64

	mu       sync.Mutex
	refusals map[string]*rate.Limiter // one rate limiter per caller; see allowRefusal
	rate     rate.Limit
	burst    int
}

// Open returns a node's audit log, which continues the sequence numbers of the existing file. If that file can't be
// read, Open logs the error and carries on. Nothing is written until Run is called.
func Open(cfg Config) *Log {
	l := &Log{
		cfg:      cfg,
		file:     &file{path: filepath.Join(cfg.Dir, fileName), space: cfg.Space, max: cfg.Max},
		lines:    make(chan client.AuditLine, queueSize),
		faults:   rate.Sometimes{Interval: time.Minute},
		refusals: make(map[string]*rate.Limiter),
		rate:     refusalRate,
		burst:    refusalBurst,
	}

	newest, err := l.file.find(query{limit: 1, until: math.MaxUint64})
	if err != nil {
		cfg.Logger.Error("can't read the audit log", "err", err)
	}
	if len(newest) > 0 {
		l.last.Store(newest[0].Seq)
	}

	return l
}

// Dropped returns how many lines have been dropped since Open, because of a full queue, a rate limit or a write error.
func (l *Log) Dropped() uint64 { return l.dropped.Load() }

// CountUnreplicated notes that an administrative change has left no record in the replicated state.
func (l *Log) CountUnreplicated() { l.unreplicated.Add(1) }

// Unreplicated returns how often CountUnreplicated has been called.
func (l *Log) Unreplicated() uint64 { return l.unreplicated.Load() }

// Record logs a finished request if it tried to change something, downloaded the cluster's state, or was denied access.
// If Config.Pulls is set, Record logs pulls too. Record only queues the line, and never waits for the disk.
func (l *Log) Record(info *request.Info, r *http.Request) {
	// A relayed request is recorded by the node that received it from the client.
	if info.Route == request.RoutePeer {
		return
	}

	// If a client with invalid credentials was served anonymously, the status hides the failed login, so log that
	// separately.
	if info.LoginIgnored && info.Claimed != "" {
		l.record(info, r, http.StatusUnauthorized)
	}

	l.record(info, r, info.Status())
}

// record queues a line with the given status, if the request is of a kind that belongs in the log.
func (l *Log) record(info *request.Info, r *http.Request, status int) {
	action := info.Object.Action
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead

	isDenied := status == http.StatusForbidden || (status == http.StatusUnauthorized && info.Login)
	isChange := !isRead && countsAsChange(action, status)
	isLoggedPull := l.cfg.Pulls && isRead && (action == "manifest" || action == "blob")

	// Downloading the state is sensitive, because the state contains all password hashes.
	isStateDownload := action == client.Prefix+client.PathState

	// A login through an OpenID provider ends with a GET request.
	isLogin := action == request.ActionLogin

	if !isDenied && !isChange && !isLoggedPull && !isStateDownload && !isLogin {
		return
	}

	failed := status >= http.StatusBadRequest
	if failed && !l.allowRefusal(cmp.Or(info.Caller.Name, info.Claimed+"?")) {
		l.dropped.Add(1)
		return
	}

	l.add(l.Describe(info, request.KnownMethod(r), status), isChange && !failed)
}

// countsAsChange reports whether a request other than GET or HEAD has changed something, or has tried to.
func countsAsChange(action string, status int) bool {
	if action == "" || status == http.StatusMethodNotAllowed {
		return false
	}

	// An upload changes nothing until it is committed. If each chunk were logged, a client could flood the log with empty
	// chunks.
	isUpload := strings.HasPrefix(action, "upload")
	uploadContinues := isUpload && status < http.StatusBadRequest && status != http.StatusCreated
	return !uploadContinues
}

// Describe returns the line for a request. The line gets its sequence number later, when it is stored.
func (l *Log) Describe(info *request.Info, method string, status int) client.AuditLine {
	line := client.AuditLine{
		Time:       time.Now().UTC(),
		Node:       l.cfg.Name,
		Address:    info.Address,
		Request:    info.ID,
		Principal:  info.Caller.Name,
		Kind:       string(info.Caller.Kind),
		Provider:   info.Caller.Provider,
		Action:     method + " " + cmp.Or(info.Object.Action, info.Route),
		Status:     status,
		Repository: info.Object.Repository,
		Reference:  info.Object.Reference,
		Digest:     info.Object.Digest,
		Target:     info.Object.Target,
		Namespace:  info.Object.Namespace,
		Replicated: info.Object.Replicated,
		Repeated:   info.Object.Repeated,
	}

	if d, err := digest.Parse(info.Header().Get("Docker-Content-Digest")); err == nil {
		line.Digest = d.String()
	}
	if line.Principal == "" {
		line.Claimed = info.Claimed
	}
	if status >= http.StatusBadRequest {
		line.Target = redact.Secrets(withoutValues(line.Target))
	}

	return line
}

// settingName matches the beginning of a setting in a target such as "docker.io user=acme limit=1GiB".
var settingName = regexp.MustCompile(`(^| )([a-z][a-z_-]*)=`)

// withoutValues reduces the settings in the target of a refused request to their names. Nothing has validated their
// values, which may be secrets that were put in the wrong place.
func withoutValues(target string) string {
	first := settingName.FindStringIndex(target)
	if first == nil {
		return target
	}

	words := strings.Fields(target[:first[0]])
	for _, match := range settingName.FindAllStringSubmatch(target, -1) {
		words = append(words, match[2])
	}
	return strings.Join(words, " ")
}

// allowRefusal reports whether the named caller's rate limit allows logging one more refusal. The limit keeps one
// caller from pushing the refusals of others out of the log. Failed logins as NAME are counted separately, under
// "NAME?".
func (l *Log) allowRefusal(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	limiter, ok := l.refusals[name]
	if !ok {
		// Forgetting all limiters is safe enough: an attacker would need a thousand accounts to reset a limit this way.
		if len(l.refusals) >= maxCallers {
			clear(l.refusals)
		}

		limiter = rate.NewLimiter(l.rate, l.burst)
		l.refusals[name] = limiter
	}

	return limiter.Allow()
}

// add queues a line, or drops it if the queue is full. Half of the queue is reserved for changes, so that a flood of
// pulls can't crowd them out while the disk is slow.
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

// Run writes queued lines to the file until ctx is canceled. It then drains the queue and closes the file. Write errors
// are logged and counted, so Run always returns nil.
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

// write gives a line the next sequence number, and appends it to the file.
func (l *Log) write(line client.AuditLine) {
	line.Seq = l.last.Load() + 1
	err := l.file.append(line)
	l.cfg.Outcomes.Job(outcome.AuditLog, disk.Wrap(err))

	if err != nil {
		l.dropped.Add(1)
		l.faults.Do(func() { l.cfg.Logger.Error("can't write the audit log; its lines are dropped", "err", err) })
		return
	}

	l.last.Store(line.Seq)
}
