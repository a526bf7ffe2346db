package registries

import (
	"strings"
	"testing"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func TestLayerThatFitsOnNoNodeIsNotDownloaded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const room = 20 << 20

		s := start(t, 3, nil)
		for _, x := range s.Nodes {
			x.Disk.Fill(0)
			usage, err := x.Blobs().Usage()
			s.Must(err)
			x.Disk.Fill(usage.Reserve + room)
		}

		img := s.publish("model", "1", room+1)
		err := s.Nodes[0].Pull(img)
		if err == nil || strings.Contains(err.Error(), "storage gc") {
			t.Errorf("the pull of a layer that doesn't fit = %v, want a refusal that advises no deletion", err)
		}

		for _, x := range s.Nodes {
			if fetched := x.Blobs().Stats().FetchedBytes; fetched > room/2 {
				t.Errorf("%s has downloaded %d bytes, want nothing of the layer", x.Name, fetched)
			}
			s.Must(x.Push(harness.NewImage("app", x.Name, 1000)))
		}
	})
}
