package admin

import (
	"context"
	"time"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images/report"
	"pier/internal/limits"
)

// The slots for calls share CPU time among teams, but they neither follow the node's memory nor bind administrators.
// A call that lists or inspects content therefore reserves memory too.
const (
	// memoryPerRead is about how many bytes such a call can take for manifests, configurations and its response.
	memoryPerRead = 8 << 20
	// waitingMemory is how many bytes a call keeps while it waits for reports, besides what it has inspected.
	waitingMemory = 256 << 10
	// All those calls share a quarter of the node's memory, but at most maxReadMemory bytes.
	readMemoryFraction = 4
	maxReadMemory      = 512 << 20
	// readMemoryWait is as long as the wait for reading reports, which those calls may be queued for.
	readMemoryWait = 2 * time.Minute
)

func newReadMemory(resources limits.Resources) *limits.Pool {
	size := resources.Part(readMemoryFraction, maxReadMemory)
	return &limits.Pool{Size: size, Queue: maxWaiting, Wait: readMemoryWait}
}

// ReadMemory returns the pool that counts the bytes of the calls that list or inspect content, for metrics.
func (a *Admin) ReadMemory() *limits.Pool { return a.readMemory }

// reserveForRead waits for the memory of a call that lists or inspects content. Other calls, such as those for the
// status, get a nil permit at once. So does a read of the audit log, whose handler knows better how much it needs.
func (a *Admin) reserveForRead(
	ctx context.Context, s *httpguard.Session, call client.Invocation,
) (*limits.Permit, error) {
	readsContent := call.Read && (call.PerRepo || call.Right == client.LoggedIn || call.Right == client.MayManage)
	if !readsContent || call.Path == client.ReadAudit.Path {
		return nil, nil
	}
	return reserve(ctx, a.readMemory, s, memoryPerRead)
}

// reserve waits for size bytes of a pool. The operator gets a nil permit at once.
func reserve(ctx context.Context, memory *limits.Pool, s *httpguard.Session, size int64) (*limits.Permit, error) {
	if s.IsOperator() {
		return nil, nil
	}
	return memory.Acquire(ctx, s.Request.Source, size, nil)
}

// withReportClient returns the context under which a call reads reports. A call that queues for large reports gives up
// its slot and the memory that it hasn't used, because a crowd of such calls would otherwise hold up all others.
func withReportClient(ctx context.Context, s *httpguard.Session, slot, reserved *limits.Permit) context.Context {
	stepAside := func(held int64) {
		if reserved != nil {
			slot.Release()
			reserved.Shrink(waitingMemory + held)
		}
	}
	return report.WithClient(ctx, report.Client{Name: s.Request.Source, StepAside: stepAside})
}
