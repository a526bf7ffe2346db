package cli

import (
	"context"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
)

// secondSignal passes a repeated signal on to a command that has asked for it.
type secondSignal struct {
	isWanted atomic.Bool
	arrived  chan struct{}
}

type secondSignalKey struct{}

// SignalContext returns the context for the process's command, which SIGINT, SIGTERM or SIGHUP cancels. A second signal
// calls exit immediately, unless the command has called SecondSignal. Call SignalContext only once.
func SignalContext(exit func(code int)) context.Context {
	second := &secondSignal{arrived: make(chan struct{})}
	ctx, stop := context.WithCancel(context.WithValue(context.Background(), secondSignalKey{}, second))

	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	// Under nohup, SIGHUP is ignored and must stay that way.
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}

	// Calling signal.Stop after the first signal wouldn't be enough: a process that a shell started in the background
	// would go back to ignoring SIGINT.
	go func() {
		<-signals
		stop()

		awaitRepeat(signals)
		if second.isWanted.Load() {
			close(second.arrived)
			awaitRepeat(signals)
		}

		exit(ExitInterrupted)
	}()

	return ctx
}

// awaitRepeat waits for a signal other than SIGHUP. A closing terminal can send that one twice, which must not cut a
// graceful shutdown short.
func awaitRepeat(signals <-chan os.Signal) {
	for s := range signals {
		if s != syscall.SIGHUP {
			return
		}
	}
}

// SecondSignal returns a channel that the second signal closes. From then on, only a third signal ends the process
// immediately. The result is nil unless ctx comes from SignalContext.
func SecondSignal(ctx context.Context) <-chan struct{} {
	second, ok := ctx.Value(secondSignalKey{}).(*secondSignal)
	if !ok {
		return nil
	}

	second.isWanted.Store(true)
	return second.arrived
}
