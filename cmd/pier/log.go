package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os/signal"
	"syscall"
	"time"

	"pier/cmd/pier/config"
	"pier/internal/disk"
	"pier/internal/logqueue"
)

// logFlushTimeout is how long a process that ends waits for the reader of its log.
const logFlushTimeout = 3 * time.Second

// withLog calls run with a logger that never waits for w, and with a function that returns the number of lost lines.
// It also prints the error of run, since that must not wait for w either.
func withLog(w io.Writer, cfg config.Config, run func(logger *slog.Logger, lost func() int64) error) error {
	// These signals would end or stop the process when it writes to a closed pipe, or to a terminal from the background.
	signal.Ignore(syscall.SIGPIPE, syscall.SIGTTOU)
	queue := logqueue.New(w)
	logger := newLogger(queue, cfg)
	slog.SetDefault(logger) // for libraries that use package log, such as net/http
	ctx, stop := context.WithCancel(context.Background())
	written := make(chan struct{})
	go func() {
		defer close(written)
		queue.Run(ctx, func(lost int64) {
			logger.Error("lines of this log were lost, because its reader stalled or failed", "lines", lost)
		})
	}()
	err := run(logger, queue.Lost)
	if err != nil {
		fmt.Fprintln(queue, "pier:", disk.NameUser(err))
	}
	stop()
	select {
	case <-written:
	case <-time.After(logFlushTimeout):
	}
	return exitUnless(err == nil, 1, nil)
}

func newLogger(w io.Writer, cfg config.Config) *slog.Logger {
	var level slog.Level
	_ = level.UnmarshalText([]byte(cfg.LogLevel)) // validated with the settings
	options := &slog.HandlerOptions{Level: level}
	if cfg.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}
