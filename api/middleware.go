package api

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/internal/limits"
	"pier/internal/logqueue"
)

// track is the outermost middleware. It creates the request.Info that handlers receive, recovers from their panics, and
// writes the logs and metrics. operator is true for the control socket.
func (a *API) track(operator bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		start := time.Now()

		info, r := request.New(w, r, request.BodyIdle, operator)
		info.Address = a.access.Address(r)
		info.Source = limits.SourceKey(info.Address)
		info.IsLeaderless = a.isLeaderless
		w.Header().Set(request.HeaderID, info.ID)
		a.metrics.open.Inc()

		defer func() {
			reason := recover()
			abort := reason == http.ErrAbortHandler
			if reason != nil && !abort {
				// Once the response has begun, closing the connection is the only way to signal the failure.
				abort = info.Answered()
				a.recovered(info, r, reason)
			}

			a.finished(info, r, time.Since(start))
			if abort {
				panic(http.ErrAbortHandler)
			}
		}()

		if request.CountValues(r.Header)+len(r.Trailer) > request.MaxValues {
			refuseLargeHeader(info, r)
			return
		}

		next.ServeHTTP(info, watchClient(info, r))
	})
}

// refuseLargeHeader rejects a request that has too many header fields, and frees their memory.
func refuseLargeHeader(info *request.Info, r *http.Request) {
	clear(r.Header)
	info.Header().Set("Connection", "close")

	// A deadline in the past keeps the server from waiting for the request body.
	_ = http.NewResponseController(info).SetReadDeadline(time.Unix(1, 0))

	info.Fail(r, apierr.New(431, apierr.Unsupported, "the request has more than %d header fields", request.MaxValues))
}

var errPanicked = errors.New("a handler panicked")

// recovered logs a handler's panic, and responds with status 500 unless the response has already begun.
func (a *API) recovered(info *request.Info, r *http.Request, reason any) {
	a.cfg.Logger.Error("a handler panicked", "request", info.ID, "method", request.KnownMethod(r),
		"path", apierr.OneLine(r.URL.Path), "panic", fmt.Sprint(reason), "stack", string(debug.Stack()))

	info.Fault = fmt.Errorf("%w: %v", errPanicked, reason)
	if !info.Answered() {
		apierr.From(errPanicked).Write(info)
	}
}

// finished records a completed request for the metrics, the doctor and the logs.
func (a *API) finished(info *request.Info, r *http.Request, elapsed time.Duration) {
	a.metrics.finished(info, r, elapsed)
	a.recordOutcome(info, r, elapsed)

	if info.Fault != nil {
		a.cfg.Logger.Warn("request failed", "request", info.ID, "method", request.KnownMethod(r),
			"path", apierr.OneLine(r.URL.Path), "status", info.Status(), "err", info.Fault, traceAttr(r))
	}

	if a.suggestsUntrustedProxy(r, info.Status()) {
		a.trustHint.Do(func() {
			a.cfg.Logger.Warn("refused a request from a proxy; add the proxy's address to trusted-proxies, and let it set "+
				"X-Forwarded-For and X-Forwarded-Proto",
				"address", httpguard.HostOf(r.RemoteAddr), "status", info.Status(), "request", info.ID)
		})
	}

	if info.Status() == http.StatusUnauthorized && a.access.HidesHost(r) {
		a.hostHint.Do(func() {
			a.cfg.Logger.Warn("told a remote client to log in at an internal address; let the proxy pass on the Host "+
				"header, or set public-url", "url", apierr.OneLine(a.access.ClaimedOrigin(r)), "request", info.ID)
		})
	}

	a.cfg.Audit.Record(info, r)
	a.logAccess(info, r, elapsed)
	a.logIfSlow(info, r, elapsed)
}

// slowRequest is how long a request may take, apart from transferring its bodies, before it is logged as slow.
const slowRequest = time.Second

// logIfSlow logs where the time of a slow request went. Some admin calls take long by design, so those count as slow
// only for the time that they have spent waiting.
func (a *API) logIfSlow(info *request.Info, r *http.Request, elapsed time.Duration) {
	if elapsed < slowRequest {
		return
	}

	transfer := info.Transferring()
	phases, waited := info.Phases.Summary()

	isAdminCall := strings.HasPrefix(r.URL.Path, client.Prefix)
	if elapsed-transfer < slowRequest || (isAdminCall && waited < slowRequest) {
		return
	}
	if isMonitoring(info, r) && !a.monitoringFaults.Allow("slow "+info.Route) {
		return
	}

	attrs := []slog.Attr{
		slog.String("request", info.ID),
		slog.String("method", request.KnownMethod(r)),
		slog.String("path", apierr.OneLine(r.URL.Path)),
		slog.Duration("took", elapsed.Truncate(time.Millisecond)),
		slog.Duration("transfer", transfer.Truncate(time.Millisecond)),
		slog.Duration("other", max(0, elapsed-transfer-waited).Truncate(time.Millisecond)),
	}
	a.cfg.Logger.LogAttrs(r.Context(), slog.LevelInfo, "a request was slow", append(attrs, phases...)...)
}

// suggestsUntrustedProxy reports whether a request was probably refused because its reverse proxy isn't set up as a
// trusted proxy. All clients of such a proxy share one rate limit, and appear not to use HTTPS.
func (a *API) suggestsUntrustedProxy(r *http.Request, status int) bool {
	forwarded := r.Header.Get("X-Forwarded-For") != ""

	switch status {
	case http.StatusTooManyRequests:
		return forwarded && !a.access.IsProxy(r.RemoteAddr)
	case http.StatusUpgradeRequired:
		return forwarded || httpguard.IsLocal(r)
	default:
		return false
	}
}

// logAccess writes a request to the access log, if there is one. It leaves out routine monitoring.
func (a *API) logAccess(info *request.Info, r *http.Request, elapsed time.Duration) {
	if a.cfg.AccessLog == nil || a.isRoutine(info, r) {
		return
	}
	if !a.cfg.AccessLog.Enabled(r.Context(), slog.LevelInfo) {
		return
	}

	// Logger.LogAttrs would walk the stack for every request, to find a source line that the log doesn't show.
	record := slog.NewRecord(time.Now(), slog.LevelInfo, "request", 0)
	record.AddAttrs(
		slog.String("request", info.ID),
		slog.String("method", request.KnownMethod(r)),
		slog.String("path", apierr.OneLine(r.URL.Path)),
		slog.Int("status", info.Status()),
		slog.Int64("received", info.Received()),
		slog.Int64("sent", info.Sent()),
		slog.Duration("took", elapsed),
		slog.String("remote", info.Address),
		slog.String("user", info.Caller.Name),
		slog.String("agent", apierr.OneLine(r.UserAgent())),
		traceAttr(r),
		refusalAttrs(info, r),
	)
	_ = a.cfg.AccessLog.Handler().Handle(r.Context(), record)
}

// isMonitoring reports whether a request is a probe, a scrape or another node's check. These come so often that a
// lasting fault would fill the log with them.
func isMonitoring(info *request.Info, r *http.Request) bool {
	isCheck := info.Route == request.RoutePeer && hasPathPrefix(r.URL.Path, "/doctor")
	return isCheck || slices.Contains([]string{"healthz", "readyz", "metrics"}, info.Route)
}

// isRoutine reports whether a request is for monitoring, and has either succeeded or failed like a recent one.
func (a *API) isRoutine(info *request.Info, r *http.Request) bool {
	if !isMonitoring(info, r) {
		return false
	}

	if info.Status() == http.StatusServiceUnavailable && info.Refusal != nil {
		return !a.monitoringFaults.Allow(logqueue.WithoutNumbers(info.Refusal.Message))
	}

	return info.Status() == http.StatusOK
}

// maxReason limits the length of a refusal's reason in the log, in bytes, because a reason can quote the request.
const maxReason = 400

// refusalAttrs returns the log attributes that say why a request was refused, as a group that slog inlines. For any
// other request, it returns the empty attribute, which slog omits.
func refusalAttrs(info *request.Info, r *http.Request) slog.Attr {
	if info.Refusal == nil {
		return slog.Attr{}
	}

	reason := info.Refusal.Message
	switch status := info.Refusal.Status; {
	case status == http.StatusUnauthorized && info.ClaimedDisabled:
		reason = "the account is disabled"
	case status == http.StatusBadRequest && r.Method != http.MethodGet && !isRegistryPath(r.URL.Path):
		reason = "the input is invalid; only the client is told why, because settings can contain secrets"
	}
	reason = apierr.Excerpt(reason, maxReason)

	if isFailedLogin := info.Claimed != "" && info.Claimed != info.Caller.Name; isFailedLogin {
		return slog.Group("", "account", info.Claimed, "reason", reason)
	}
	return slog.Group("", "reason", reason)
}

// hasPathPrefix reports whether a URL's path is prefix, or lies below it.
func hasPathPrefix(path, prefix string) bool {
	rest, ok := strings.CutPrefix(path, prefix)
	return ok && (rest == "" || rest[0] == '/')
}

// traceparent matches the traceparent header of W3C Trace Context. It captures the version, the trace ID, the parent
// ID, and the dash that introduces the extra fields of later versions.
var traceparent = regexp.MustCompile(`^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-[0-9a-f]{2}(-|$)`)

// traceAttr returns a log attribute with the request's trace ID. Without a valid traceparent header, it returns the
// empty attribute, which slog omits.
func traceAttr(r *http.Request) slog.Attr {
	values := r.Header["Traceparent"]
	if len(values) != 1 {
		return slog.Attr{}
	}

	match := traceparent.FindStringSubmatch(values[0])
	if match == nil {
		return slog.Attr{}
	}

	version := match[1]
	traceID := match[2]
	parentID := match[3]
	hasExtraFields := match[4] != ""

	invalidVersion := version == "ff" || (version == "00" && hasExtraFields)
	hasZeroID := strings.Trim(traceID, "0") == "" || strings.Trim(parentID, "0") == ""
	if invalidVersion || hasZeroID {
		return slog.Attr{}
	}

	return slog.String("trace_id", traceID)
}
