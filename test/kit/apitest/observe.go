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
func (f *Fixture) BusyRequests() (n int) {
	f.Helper()
	w := httptest.NewRecorder()
	f.Nodes[0].API.Control().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	_, value, _ := strings.Cut(w.Body.String(), "\npier_http_requests_in_flight ")
	f.Must(fmt.Sscan(value, &n))
	return n - 1 // without this request
}

// Heap returns the memory in use, including stacks. Use it only in bubble.Serial.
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

func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// AwaitBusy waits until n requests are under way.
func (f *Fixture) AwaitBusy(n int) {
	f.Helper()
	Eventually(f, func() error {
		if busy := f.BusyRequests(); busy < n {
			return fmt.Errorf("%d requests are under way", busy)
		}
		return nil
	})
}

// FillQueue sends n requests of one client, and then one of another client, while the log applies nothing. The log's
// queue must get as many changes as given, one of them by the other client.
func (f *Fixture) FillQueue(n int, queued int32, send func(from string, i int)) {
	f.Helper()
	log := f.Nodes[0].BlockLog()
	var all sync.WaitGroup
	defer all.Wait()
	defer close(log.Open)
	for i := range n {
		all.Go(func() { send("192.0.2.1", i) })
	}
	f.AwaitBusy(n)
	all.Go(func() { send("192.0.2.2", n) })
	Eventually(f, func() error {
		if came := log.Came.Load(); came < queued {
			return fmt.Errorf("%d changes are in the queue", came)
		}
		return nil
	})
	time.Sleep(time.Second) // so that further changes would arrive
	synctest.Wait()
	if came := log.Came.Load(); came != queued {
		f.Errorf("%d changes are in the queue, want %d, one of them by the other client", came, queued)
	}
}
