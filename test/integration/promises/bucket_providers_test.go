package promises

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestEmptyBlobMovesToTheBucket(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, _ harness.Image) {
		img := s.push("empty", 0)
		s.moveBlobsToBucket()
		s.pull(img)
	})
}

func TestFailedReadsNeitherLoseNorMultiplyObjects(t *testing.T) {
	for name, fault := range map[string]http.HandlerFunc{
		"proxy's 404":  http.NotFound,
		"proxy's page": fakes3.MaintenancePage,
		"download cap": fakes3.Refuse(http.StatusForbidden, "AccessDenied"),
	} {
		t.Run(name, func(t *testing.T) {
			if name != "proxy's 404" {
				tier.Full(t)
			}

			withColdImage(t, 1, func(t *testing.T, s *site, cold harness.Image) {
				s.s3.Intercept("GET /images/"+blobKeys, fault)
				fresh := s.push("fresh", 5000)
				if result := s.scrub(true); result.Lost > 0 || result.Unread == 0 {
					t.Errorf("the scrub = %+v, want unread objects, and no lost ones", result)
				}

				s.s3.Heal()
				s.moveBlobsToBucket()
				s.pull(cold, fresh)
				if keys := s.objectsOfLayer(fresh); len(keys) != 1 {
					t.Errorf("objects of the new layer = %q, want one", keys)
				}
			})
		})
	}
}

// R2 allows one write per second to a key.
func TestSettingABucketWritesNoKeyTwice(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newSite(t, 1, fakes3.New(t))
		call(s, client.SetBucket, settings)

		writes := s.s3.TakeRequests("^PUT")
		if distinct := slices.Compact(slices.Sorted(slices.Values(writes))); len(distinct) != len(writes) {
			t.Errorf("writes = %q, want a different key for each", writes)
		}
	})
}

// versionedStore counts the versions of each key, including its delete markers. Like MinIO, it keeps listing the
// folders of deleted objects.
type versionedStore struct {
	*fakes3.Store

	mu       sync.Mutex
	versions map[string]int
}

func (v *versionedStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPut || r.Method == http.MethodDelete {
		v.mu.Lock()
		v.versions[strings.TrimPrefix(r.URL.Path, "/images/")]++
		v.mu.Unlock()
	}
	if r.URL.Query().Get("delimiter") == "" {
		v.Store.ServeHTTP(w, r)
		return
	}

	recorded := httptest.NewRecorder()
	v.Store.ServeHTTP(recorded, r)
	listing, _, _ := strings.Cut(recorded.Body.String(), "</ListBucketResult>")

	prefix := r.URL.Query().Get("prefix")
	for key := range v.counts() {
		rest, isBelow := strings.CutPrefix(key, prefix)
		folder, _, isNested := strings.Cut(rest, "/")
		if isBelow && isNested && !strings.Contains(listing, prefix+folder+"/") {
			listing += "<CommonPrefixes><Prefix>" + prefix + folder + "/</Prefix></CommonPrefixes>"
		}
	}
	fmt.Fprint(w, listing, "</ListBucketResult>")
}

func (v *versionedStore) counts() map[string]int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.versions)
}

// Only the long tier takes a thousand snapshots. The others spread fewer over the same four days.
func TestThousandthSnapshotCostsNoMoreThanTheTenth(t *testing.T) {
	total, perDay := 40, 11
	if tier.IsLong() {
		total, perDay = 1000, 288
	}

	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		store := &versionedStore{Store: s.s3.Store, versions: map[string]int{}}
		s.s3.Intercept("", store.ServeHTTP)

		requests := map[int]int{}
		for number := 1; number <= total; number++ {
			s.takeSnapshot()
			requests[number] = len(s.s3.TakeRequests("snapshots"))

			if number%perDay == 0 {
				s.kill()
				advanceClock(24 * time.Hour)
				s.Nodes[0].Start()
				s.WaitReady()
			}
		}

		if requests[total] > requests[10] {
			t.Errorf("snapshot %d took %d requests, want at most the tenth's %d", total, requests[total], requests[10])
		}
		for key, versions := range store.counts() {
			if versions > 3*perDay {
				t.Errorf("%s has %d versions, want at most those of one day", key, versions)
			}
		}
	})
}
