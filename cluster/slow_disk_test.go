package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"pier/test/bubble"
)

// warnings receives each log line about a slow disk.
type warnings chan string

func (w warnings) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("the disk has not answered")) {
		w <- string(line)
	}
	return len(line), nil
}

// While other programs keep the disk busy, a node ends only if others can take over.
func TestSlowDisk(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 2, 3} {
		bubble.Run(t, fmt.Sprint(size), func(t *testing.T) {
			h := newTestCluster(t)
			slow := make(warnings, 100)
			h.cfg = func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(slow, nil)) }
			m := leader(t, h.startNodes(size))
			release := m.hangLog()
			defer release()
			m.cluster.raft.Apply([]byte("{}"), 0)
			select {
			case err := <-m.fatal:
				if size < 3 {
					t.Error(err)
				}
			case line := <-slow:
				if size == 3 {
					t.Error(line)
				}
				eventually(t, func() error {
					if !m.cluster.DiskHangs() {
						return errors.New("the node doesn't report the disk")
					}
					return nil
				})
			case <-time.After(patience):
				t.Error("the slow disk was not reported")
			}
			release()
			m.mustPut("a", "1")
			if m.cluster.DiskHangs() {
				t.Error("the node still reports the disk")
			}
		})
	}
}
