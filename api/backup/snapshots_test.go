package backup

import (
	"encoding/hex"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
)

func TestLastCompleteSnapshotNeverExpires(t *testing.T) {
	points := make([]Point, 20)
	for i := range points {
		points[i].Time = time.Date(2020, 1, 1+i, 0, 0, 0, 0, time.UTC)
		if i > 1 {
			points[i].Missing = []digest.Digest{digest.FromString("lost")}
		}
	}

	if kept := (Keep{days: 7}).choose(points, anyCluster); !kept[points[1].Time] || len(kept) != 8 {
		t.Errorf("kept snapshots = %v, want January 2 and the last seven", kept)
	}
}

func TestSnapshotLockKeepsItsName(t *testing.T) {
	const want = "9f1d2a65-e37a-5b17-ae56-4a5ebcf09dda"

	evening := time.Date(2027, time.January, 8, 23, 0, 0, 0, time.FixedZone("west", -2*60*60))
	if got := snapshotLockName("production", evening); got != want {
		t.Errorf("the name of the lock = %s, want %s", got, want)
	}
}

func TestSnapshotMACKeepsItsFormat(t *testing.T) {
	const want = "daca704b84ff22625411ddd4194a480b2377ddcf801b241a02a6b85096912209"

	point := Point{Time: time.Unix(1, 0), Cluster: "c", State: "s", Missing: []digest.Digest{"m"}}
	if got := hex.EncodeToString(point.mac([]byte("key"))); got != want {
		t.Errorf("MAC = %s, want %s", got, want)
	}
}

func TestReplacedSecretAdmitsASnapshotButProvesNothing(t *testing.T) {
	old := []byte("old")
	point := Point{Time: time.Unix(1, 0)}
	point.MAC = point.mac(old)

	target := &Target{trust: Trust{SnapshotKeys: [][]byte{[]byte("new")}, OldSnapshotKeys: [][]byte{old}}}
	if err := target.authenticate(point); err != nil || target.IsAuthenticated(point) {
		t.Errorf("a snapshot with the old secret has the error %v, and is authenticated: %t; want neither",
			err, target.IsAuthenticated(point))
	}
}
