package blobsync

import (
	"bytes"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/bubble"
)

func TestOpenEndedRangeSharesADownloadThatArrivesSoon(t *testing.T) {
	for _, test := range []struct {
		name           string
		offset, length int64
		isDownloaded   bool
	}{
		{"a closed range", 0, 1000, false},
		{"a footer", 4<<20 - 50, 50, false},
		{"the rest, far ahead of a slow download", 3 << 20, 1 << 20, true},
	} {
		bubble.Serial(t, func(t *testing.T) {
			g := newTestCluster(t, 2, Config{Replication: replication(1, 0), Rate: 64 << 10}, 0)
			data := payload(4<<20, "range")
			for mark := "x"; place(digest.FromBytes(data), nodesWithIDs("n1", "n2"), 1)[0] != "n1"; mark += "y" {
				data = payload(4<<20, mark)
			}
			b := g.nodes[0].push(data)

			began := time.Now()
			r, err := g.nodes[1].Open(t.Context(), b, WantRange(b, Range{test.offset, test.offset + test.length}))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = r.Close() }()

			var got bytes.Buffer
			if _, err := r.Send(&got, test.length); !bytes.Equal(got.Bytes(), data[test.offset:][:test.length]) {
				t.Errorf("%s: got %d bytes and %v, want the range", test.name, got.Len(), err)
			}
			if took := time.Since(began); took > 15*time.Second {
				t.Errorf("%s took %v, want at most 15s", test.name, took)
			}
			if got := g.nodes[1].IsArriving(b); got != test.isDownloaded {
				t.Errorf("%s: the blob is downloaded = %t, want %t", test.name, got, test.isDownloaded)
			}
		})
	}
}
