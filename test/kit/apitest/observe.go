package apitest

import (
	"bytes"
	"fmt"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing/synctest"
	"time"
)

// BusyRequests returns how many requests the first node is serving, according to its metrics.
func (f *Fixture) BusyRequests() int {
	f.Helper()

	metrics := httptest.NewRecorder()
	f.Nodes[0].API.Control().ServeHTTP(metrics, httptest.NewRequest("GET", "/metrics", nil))
	_, value, _ := strings.Cut(metrics.Body.String(), "\npier_http_requests_in_flight ")

	var inFlight int
	f.Must(fmt.Sscan(value, &inFlight))
	return inFlight - 1 // Don't count the request for the metrics.
}

// Heap runs the garbage collector, and returns the bytes of heap and stack that the process uses. Call it only inside
// bubble.Serial, because parallel tests would distort the result.
func Heap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapInuse + m.StackInuse)
}

// Buffer collects the lines of a logger. It is safe for concurrent use.
type Buffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

// Write appends p to the buffer, and never fails.
func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// String returns everything that has been written so far.
func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// AwaitBusy waits until the first node is serving at least n requests.
func (f *Fixture) AwaitBusy(n int) {
	f.Helper()
	Eventually(f, func() error {
		if busy := f.BusyRequests(); busy < n {
			return fmt.Errorf("%d requests are in flight, want at least %d", busy, n)
		}
		return nil
	})
}

// FillQueue checks that one client can't monopolize the queue of Raft proposals. It blocks the first node's proposals,
// calls send n times with one client's IP address, and then calls it once with a second client's address.
//
// queued is the exact number of proposals that must reach the log, including the proposal of the second client.
func (f *Fixture) FillQueue(n int, queued int32, send func(from string, i int)) {
	f.Helper()

	log := f.Nodes[0].BlockLog()
	var clients sync.WaitGroup
	defer clients.Wait()
	defer close(log.Open)

	for i := range n {
		clients.Go(func() { send("192.0.2.1", i) })
	}
	f.AwaitBusy(n)

	clients.Go(func() { send("192.0.2.2", n) })
	Eventually(f, func() error {
		if got := log.Came.Load(); got < queued {
			return fmt.Errorf("%d proposals have reached the log, want %d", got, queued)
		}
		return nil
	})

	// Give any excess proposals time to arrive.
	synctest.Sleep(time.Second)

	if got := log.Came.Load(); got != queued {
		f.Errorf("%d proposals have reached the log, want %d, including one from the second client", got, queued)
	}
}
