package registries

import (
	"encoding/json"
	"net/http"
	"slices"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/bubble"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

func TestPrefetchStopsAtAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 10)
		signature := s.publishReferrer(img)
		s.hub.Fail(upstream.Only(upstream.Status(http.StatusBadGateway), signature.Digest.String()))

		s.Must(s.Nodes[0].Pull(img))
		s.Eventually("the prefetch has failed", func() bool { return s.Nodes[0].Logged("can't fetch the rest") > 0 })
		if n := s.hub.Count("/manifests/sha256-"); n > 0 {
			t.Errorf("%d requests for attachment tags followed the outage, want none", n)
		}
	})
}

func TestPrefetchedReferrersShareOneLimit(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 10)
		entry := []v1.Descriptor{descriptorOf(s.publish("app", "", 10))}
		for i := range 23 {
			index := v1.Index{
				MediaType: v1.MediaTypeImageIndex,
				Subject:   new(descriptorOf(img)),
				Manifests: slices.Repeat(entry, 900+i),

				SchemaVersion: 2}
			body, err := json.Marshal(index)
			s.Must(err)
			s.hub.Put("app", "", body, nil)
		}

		s.get(tagPath(img), http.StatusOK, "")
		s.get(blobPath(img, largestLayer(img)), http.StatusOK, "")
		s.Eventually("the prefetch has hit the limit", func() bool { return s.Nodes[0].Logged("20000 manifests") > 0 })
	})
}
