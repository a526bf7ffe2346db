package raftnet

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"

	"pier/internal/logqueue"
)

// newLogger returns an hclog.Logger that forwards Raft's messages to logger. The library's levels would alarm operators
// needlessly, so its errors are logged at the info level, and everything else at the debug level.
func newLogger(logger *slog.Logger) hclog.Logger {
	adapter := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Info, Output: io.Discard})
	adapter.RegisterSink(&slogSink{logger: logger})
	return adapter
}

// slogSink is an hclog.SinkAdapter that writes to a slog.Logger. Raft reports each failed attempt to reach a dead
// member, so repeated errors are logged only at the debug level.
type slogSink struct {
	logger  *slog.Logger
	repeats logqueue.Repeats
}

func (s *slogSink) Accept(name string, raftLevel hclog.Level, msg string, args ...any) {
	level := slog.LevelDebug
	if raftLevel >= hclog.Error && s.repeats.Allow(msg+" "+peerIn(args)) {
		level = slog.LevelInfo
	}

	args = slices.Clone(args)
	for i, arg := range args {
		switch arg.(type) {
		case error, string, fmt.Stringer:
		default:
			args[i] = fmt.Sprint(arg)
		}
	}

	s.logger.With("part", name).Log(context.Background(), level, msg, args...)
}

// peerIn returns the member that the keys and values of a message name, or "".
func peerIn(args []any) string {
	for pair := range slices.Chunk(args, 2) {
		if len(pair) == 2 && (pair[0] == "peer" || pair[0] == "target") {
			return fmt.Sprint(pair[1])
		}
	}

	return ""
}
