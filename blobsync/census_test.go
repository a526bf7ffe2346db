package blobsync

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/test/kit/bubble"
)

// census asks all nodes which blobs they lack, and returns the summary of their responses.
func (x *testNode) census() placement.Census {
	nodes := x.Nodes()
	backlogs := make(map[model.NodeID]model.Backlog)
	for _, n := range nodes {
		backlogs[n.ID] = model.Backlog{}
	}

	return x.Census(x.cluster.t.Context(), x.layoutOf(nodes), backlogs)
}

// withholdBlobs makes a node's blob downloads hang, while it still responds to other requests.
func (x *testNode) withholdBlobs() {
	x.answerWith(func(w http.ResponseWriter, r *http.Request) bool {
		isDownload := r.Method == http.MethodGet || r.URL.Path == "/blobs/batch"
		if isDownload {
			_, _ = io.Copy(io.Discard, r.Body) // The server notices a closed connection only after the body.
			<-r.Context().Done()
		}
		return isDownload
	})
}

func wantCensus(t *testing.T, got, want placement.Census) {
	t.Helper()

	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the census is %+v, want %+v", got, want)
	}
}

func TestCensusCountsALargeBacklogWithoutListingAllBlobs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		origin := g.nodes[0]
		origin.withholdBlobs()
		for i := range maxInstantSurvey + 1 {
			origin.push([]byte(fmt.Sprint("blob ", i)))
		}
		time.Sleep(model.UploadGrace + time.Second)
		scans := g.fullListings.Load()

		wantCensus(t, origin.census(), placement.Census{Unconfirmed: []model.NodeID{"n2"}})

		time.Sleep(time.Second)
		wantCensus(t, origin.census(), placement.Census{Groups: []placement.Group{{Nodes: []model.NodeID{"n1"}}}})

		if g.fullListings.Load() != scans {
			t.Error("the census listed all blobs in the state, want no full listing")
		}
	})
}

func TestCensusCountsOnlyBlobsThatImagesNeed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		lost := g.link(model.Blob{Digest: digest.FromString("lost"), Size: 1})
		time.Sleep(model.UploadGrace + time.Second)
		wantCensus(t, g.nodes[0].census(), placement.Census{})

		g.needed = []digest.Digest{lost.Digest}
		wantCensus(t, g.nodes[0].census(), placement.Census{Groups: []placement.Group{{}}})
	})
}

func TestCensusReportsANodeWithADifferentPlacementAsUnconfirmed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		g.nodes[1].view.Store(&map[model.NodeID]model.Node{"n2": {Draining: true}})
		g.nodes[0].push(payload(10, "a"))

		wantCensus(t, g.nodes[0].census(), placement.Census{Unconfirmed: []model.NodeID{"n2"}})
	})
}
