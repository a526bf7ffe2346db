package serve

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os/signal"
	"syscall"
	"time"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
	"pier/internal/disk"
	"pier/internal/logqueue"
)

// logFlushTimeout is how long an exiting process waits for its remaining log lines to be written.
const logFlushTimeout = 3 * time.Second

// WithLog calls run with a logger that writes to w through a queue, and drops lines instead of blocking. The lost
// function returns the number of dropped lines. If run fails, WithLog prints the error through the same queue, so that
// a stalled w can't keep the process from exiting.
func WithLog(w io.Writer, cfg config.Config, run func(logger *slog.Logger, lost func() int64) error) error {
	// SIGPIPE would kill the process when it logs to a closed pipe, and SIGTTOU would suspend it when it logs to a
	// terminal from the background.
	signal.Ignore(syscall.SIGPIPE, syscall.SIGTTOU)

	queue := logqueue.New(w)
	logger := newLogger(queue, cfg)
	slog.SetDefault(logger) // This also captures libraries that use the log package, such as net/http.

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

	if err != nil {
		return &cli.ExitError{Code: cli.ExitFailure}
	}

	return nil
}

func newLogger(w io.Writer, cfg config.Config) *slog.Logger {
	// Parsing can't fail, because the level was validated when the configuration was loaded.
	var level slog.Level
	_ = level.UnmarshalText([]byte(cfg.LogLevel))

	options := &slog.HandlerOptions{Level: level}
	if cfg.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}

	return slog.New(slog.NewTextHandler(w, options))
}
