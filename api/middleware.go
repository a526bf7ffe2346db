package api

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"runtime/debug"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/internal/limits"
)

// track is the outermost layer. It tracks the request, recovers from panics, and writes logs and metrics.
func (a *API) track(operator bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		started := time.Now()
		x, r := request.New(w, r, request.BodyIdle, operator)
		x.Address = a.access.Address(r)
		x.Source = limits.SourceKey(x.Address)
		w.Header().Set(request.HeaderID, x.ID)
		a.metrics.open.Inc()
		defer func() {
			v := recover()
			broken := v == http.ErrAbortHandler || v != nil && x.Answered()
			if v != nil && v != http.ErrAbortHandler {
				a.recovered(x, r, v)
			}
			a.finished(x, r, time.Since(started))
			if broken {
				panic(http.ErrAbortHandler) // the answer has begun, so only a closed connection shows the failure
			}
		}()
		if request.CountValues(r.Header)+len(r.Trailer) > request.MaxValues {
			clear(r.Header)
			w.Header().Set("Connection", "close")
			_ = http.NewResponseController(w).SetReadDeadline(time.Unix(1, 0)) // don't wait for the body
			x.Fail(r, apierr.New(431, apierr.Unsupported,
				"the request has more than %d header fields", request.MaxValues))
			return
		}
		next.ServeHTTP(x, r)
	})
}

var errPanicked = errors.New("a handler panicked")

// recovered answers a request whose handler panicked, unless an answer has begun.
func (a *API) recovered(x *request.Info, r *http.Request, v any) {
	a.cfg.Logger.Error("a handler panicked", "request", x.ID, "method", request.KnownMethod(r),
		"path", apierr.OneLine(r.URL.Path), "panic", fmt.Sprint(v), "stack", string(debug.Stack()))
	if !x.Answered() {
		apierr.From(errPanicked).Write(x)
	}
}

// finished writes logs and metrics.
func (a *API) finished(x *request.Info, r *http.Request, took time.Duration) {
	status := x.Status()
	a.metrics.finished(x, r, took)
	if x.Fault != nil {
		a.cfg.Logger.Warn("request failed", "request", x.ID, "method", request.KnownMethod(r),
			"path", apierr.OneLine(r.URL.Path), "status", status, "err", x.Fault, traceAttr(r))
	}
	forwarded := r.Header.Get("X-Forwarded-For") != ""
	if forwarded && status == http.StatusTooManyRequests && !a.access.IsProxy(r.RemoteAddr) ||
		(forwarded || access.IsLocal(r)) && status == http.StatusUpgradeRequired {
		a.hints.Do(func() {
			a.cfg.Logger.Warn("refused a client of a proxy; add the proxy's address to trusted-proxies, and let it set "+
				"X-Forwarded-For and X-Forwarded-Proto",
				"address", access.HostOf(r.RemoteAddr), "status", status, "request", x.ID)
		})
	}
	a.cfg.Audit.Record(x, r)
	health := x.Route == "healthz" || x.Route == "readyz" || x.Route == "metrics"
	if a.cfg.AccessLog == nil || health && status == http.StatusOK {
		return
	}
	a.cfg.AccessLog.LogAttrs(r.Context(), slog.LevelInfo, "request",
		slog.String("request", x.ID), slog.String("method", request.KnownMethod(r)),
		slog.String("path", apierr.OneLine(r.URL.Path)),
		slog.Int("status", status), slog.Int64("received", x.Received()), slog.Int64("sent", x.Sent()),
		slog.Duration("took", took), slog.String("remote", r.RemoteAddr), slog.String("user", x.Caller.Name),
		slog.String("agent", apierr.OneLine(r.UserAgent())), traceAttr(r))
}

// traceparent matches the header of W3C Trace Context. Its groups are the version, the trace ID, the parent's ID, and
// the fields of later versions.
var traceparent = regexp.MustCompile(`^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-[0-9a-f]{2}(-|$)`)

// traceAttr returns the trace ID of a valid traceparent header. Otherwise it returns an attribute that logs leave out.
func traceAttr(r *http.Request) slog.Attr {
	values := r.Header["Traceparent"]
	if len(values) != 1 {
		return slog.Attr{}
	}
	m := traceparent.FindStringSubmatch(values[0])
	if m == nil || m[1] == "ff" || m[1] == "00" && m[4] != "" ||
		strings.Trim(m[2], "0") == "" || strings.Trim(m[3], "0") == "" {
		return slog.Attr{}
	}
	return slog.String("trace_id", m[2])
}
