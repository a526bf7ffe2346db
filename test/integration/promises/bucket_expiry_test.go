package promises

import (
	"net/http"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/datadir"
	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

const markerKey = "pier/pier-bucket.mark"

// expireAllButTheNewest deletes everything apart from a new notice and a new snapshot.
func (s *site) expireAllButTheNewest() {
	oldest := s.s3.Keys("pier/")

	call(s, client.PauseBucket, client.None{})
	s.resumeBucket()
	s.takeSnapshot()
	s.s3.Expire(oldest)
}

func TestExpiredObjectsAreUploadedAgain(t *testing.T) {
	for name, detect := range map[string]func(*site){
		"scrub": func(s *site) { s.scrub(false) },
		"resume": func(s *site) {
			call(s, client.PauseBucket, client.None{})
			s.resumeBucket()
		},
		"daily listing without a cleanup": func(s *site) {
			s.s3.Intercept("snapshots", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
			for range 27 {
				harness.SkipHour(s.Cluster)
			}

			advanceClock(time.Minute)
			if len(s.s3.Keys(blobKeys)) == 0 {
				s.T.Error("no object was replaced while the cleanup failed")
			}
			s.s3.Heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "scrub" {
				tier.Full(t)
			}

			withColdImage(t, 1, func(t *testing.T, s *site, img harness.Image) {
				s.pull(img)
				s.expireAllButTheNewest()
				detect(s)

				s.moveBlobsToBucket()
				s.pull(img)
				if len(s.s3.Keys(markerKey)) == 0 {
					t.Error("the marker wasn't written again")
				}
				s.restore().pull(img)
			})
		})
	}
}

func TestResumeAcceptsThePrefixAfterAllNoticesHaveExpired(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(_ *testing.T, s *site, img harness.Image) {
		// The first round leaves the only copy of the image, and the second leaves only the snapshots.
		for _, objects := range [][]string{nil, s.s3.Keys(blobKeys)} {
			s.s3.Expire(slices.Concat(objects, s.s3.Keys("pier/notices/"), []string{markerKey}))
			s.wantFinding("run `pier storage bucket resume`")
			s.evictCachedBlobs()

			s.resumeBucket()
			s.moveBlobsToBucket()
			s.pull(img)
		}
	})
}

func TestAnotherRegistrysPrefixIsRefusedWithoutItsMarker(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, owner *site, _ harness.Image) {
		s := newSite(t, 1, owner.s3.Store)
		own := settings
		own.URL = "s3://images/other"
		call(s, client.SetBucket, own)
		call(s, client.PauseBucket, client.None{})

		s.s3.Delete(markerKey)
		s.s3.Delete("other/")
		_, err := tryAdminCall(s, client.ResumeBucket, client.BucketLocation{URL: bucketURL})
		s.wantText(err, "choose an empty prefix")
	})
}

func TestAnnouncedExpiryCausesWarnings(t *testing.T) {
	for _, method := range []string{"^GET", "^PUT"} {
		t.Run(method[1:], func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newSite(t, 1, fakes3.New(t))
				s.s3.Intercept(method, func(w http.ResponseWriter, r *http.Request) {
					w.Header().Set("X-Amz-Expiration", `expiry-date="Fri, 31 Jan 2025 00:00:00 GMT", rule-id="tidy"`)
					s.s3.Store.ServeHTTP(w, r)
				})

				var warnings []string
				admin := client.New(client.Options{
					Socket: filepath.Join(s.Nodes[0].Dir, datadir.SocketFile),
					Dial:   s.DialContext,
					Warn:   func(text string) { warnings = append(warnings, text) },
				})
				s.Must(client.SetBucket.Run(t.Context(), admin, settings))
				s.wantText(warnings, "tidy")

				s.push("app", 5000)
				s.takeSnapshot()
				s.wantFinding("tidy")
			})
		})
	}
}
