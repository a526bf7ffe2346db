package promises

import (
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/faultnet"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// losses lists ways to make an S3 object missing, corrupt or unreadable without Pier being told.
var losses = map[string]func(s *site, key string){
	"deleted":   func(s *site, key string) { s.s3.Delete(key) },
	"truncated": func(s *site, key string) { s.s3.Put(key, s.s3.Get(key)[:10]) },
	"damaged":   func(s *site, key string) { s.flipBits(key, 1) },
	// XORing the content with the generator polynomial changes it without changing its CRC-32C.
	"forged": func(s *site, key string) { s.flipBits(key, 0xF1, 0x76, 0xEC, 0x05, 0x01) },
	"archived": func(s *site, key string) {
		s.s3.Intercept("GET /images/"+key, fakes3.Refuse(http.StatusForbidden, "InvalidObjectState"))
	},
}

func (s *site) flipBits(key string, masks ...byte) {
	content := s.s3.Get(key)
	for i, mask := range masks {
		content[i] ^= mask
	}
	s.s3.Put(key, content)
}

func layerDigest(img harness.Image) digest.Digest {
	location, _ := largestBlob(img)
	return digest.Digest(path.Base(location))
}

func (s *site) objectsOfLayer(img harness.Image) []string {
	return s.s3.Keys(blobKeys + "sha256/" + layerDigest(img).Encoded())
}

// uploadAgain pushes an image to a second repository, uploading every blob again instead of mounting it.
func (s *site) uploadAgain(img harness.Image) {
	for d, content := range img.Blobs {
		s.Must(s.Nodes[0].PushBlob("again", d, content))
	}
	s.Must(s.Nodes[len(s.Nodes)-1].PutManifest("again", "1", v1.MediaTypeImageManifest, img.Manifest))
}

func TestUploadingALayerAgainRepairsItsLostObject(t *testing.T) {
	tier.Full(t)

	for name, lose := range losses {
		t.Run(name, func(t *testing.T) {
			withColdImage(t, 3, func(t *testing.T, s *site, img harness.Image) {
				lose(s, s.objectsOfLayer(img)[0])
				s.uploadAgain(img)

				lacksLayer := func(x *harness.Node) bool { return !x.Holds(layerDigest(img)) }
				if holders := slices.DeleteFunc(slices.Clone(s.Nodes), lacksLayer); len(holders) < 2 {
					t.Errorf("the push was acknowledged with %d replicas, want a write quorum", len(holders))
				}

				s.moveBlobsToBucket()
				s.pull(img)
			})
		})
	}
}

func TestReuploadedLayerStaysOnDiskUntilItsObjectIsVerified(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, img harness.Image) {
		s.s3.Intercept("GET /images/"+blobKeys, fakes3.Refuse(http.StatusServiceUnavailable, "SlowDown"))
		s.uploadAgain(img)

		s.kill()
		s.Nodes[0].Start()
		s.WaitReady()
		s.evictCachedBlobs()
		s.pull(img)

		s.s3.Heal()
		s.moveBlobsToBucket()
		if keys := s.objectsOfLayer(img); len(keys) != 1 {
			t.Errorf("S3 objects of the layer after a second upload = %v, want only the original object", keys)
		}
	})
}

func TestPullMakesALostObjectSuspect(t *testing.T) {
	tier.Full(t)

	for name, lose := range losses {
		t.Run(name, func(t *testing.T) {
			withColdImage(t, 1, func(t *testing.T, s *site, img harness.Image) {
				lose(s, s.objectsOfLayer(img)[0])
				if s.Nodes[0].Pull(img) == nil {
					t.Error("pulling an image whose object is lost succeeded, want an error")
				}
				s.await("the object is suspect", func(b client.Bucket) bool { return b.Suspect.Count == 1 })

				s.Must(s.Nodes[0].Push(img))
				s.moveBlobsToBucket()
				s.pull(img)
			})
		})
	}
}

// scrub runs a scrub, which also reads the objects if reads is true, and returns its result for the bucket.
func (s *site) scrub(reads bool) client.BucketScrub {
	call(s, client.StartScrub, client.ScrubRequest{ReadBucket: reads})
	advanceClock(2 * time.Minute)
	return *call(s, client.GetScrub, client.None{})[0].Bucket
}

func TestScrubReplacesLostObjectsFromTheCache(t *testing.T) {
	tier.Full(t)

	for name, lose := range losses {
		t.Run(name, func(t *testing.T) {
			withColdImage(t, 1, func(t *testing.T, s *site, img harness.Image) {
				s.pull(img)
				lose(s, s.objectsOfLayer(img)[0])

				showsInListing := name == "deleted" || name == "truncated"
				if result := s.scrub(!showsInListing); result.Lost != 1 || result.Ended.IsZero() || result.Error != "" {
					t.Errorf("the scrub = %+v, want a complete one with one lost object", result)
				}

				s.moveBlobsToBucket()
				s.pull(img)
			})
		})
	}
}

func TestScrubReportsObjectsThatItCouldNotRead(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, img harness.Image) {
		s.s3.Intercept("GET /images/"+s.objectsOfLayer(img)[0], fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		defer s.s3.Heal()

		if result := s.scrub(true); result.Read != 1 || result.Unread != 1 || result.Lost != 0 || result.Error == "" {
			t.Errorf("the scrub = %+v, want one object read, one skipped, none lost, and an error", result)
		}
	})
}

func TestLostObjectStopsTheEvictionOfCachedLayers(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, cold harness.Image) {
		cached := s.push("cached", 5000)
		s.takeSnapshot()
		s.s3.Delete(blobKeys)

		_ = s.Nodes[0].Pull(cold)
		s.evictCachedBlobs()
		s.pull(cached)
		s.Must(s.Nodes[0].Push(cold))
	})
}

func TestResumingAfterBucketLossKeepsCachedImages(t *testing.T) {
	tier.Full(t)

	for _, url := range []string{bucketURL, "s3://images/new"} {
		t.Run(url, func(t *testing.T) {
			withColdImage(t, 3, func(t *testing.T, s *site, cold harness.Image) {
				cached := s.push("cached", 5000)
				s.takeSnapshot()
				advanceClock(time.Minute)
				s.s3.Delete("pier/")
				advanceClock(2 * time.Minute)

				// If the bucket also becomes unreachable, the nodes must still keep their cached layers.
				s.s3.Intercept("", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
				s.evictCachedBlobs()
				s.s3.Heal()
				s.pull(cached)

				_, err := tryAdminCall(s, client.RemoveBucket, client.None{})
				s.wantText(err, "pier storage bucket resume")

				found := call(s, client.ResumeBucket, client.BucketLocation{URL: url})
				if got := strings.Join(found.Incomplete, " "); got != "cold:1" {
					t.Errorf("incomplete images reported by ResumeBucket = %q, want cold:1", got)
				}

				s.Must(s.Nodes[0].Push(cold))
				s.moveBlobsToBucket()
				s.pull(cold, cached)
			})
		})
	}
}

func TestBucketOnlyImageCanBeTaggedDuringAnS3Outage(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, img harness.Image) {
		s.s3.Intercept("", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		advanceClock(2 * time.Minute)

		s.Must(s.Nodes[0].PutManifest(img.Repo, "stable", v1.MediaTypeImageManifest, img.Manifest))

		index := image.Index{Manifests: []v1.Descriptor{image.Describe(v1.MediaTypeImageManifest, img.Manifest)}}.Build()
		s.Must(s.Nodes[0].PutManifest(img.Repo, "index", index.MediaType, index.Body))

		retag := client.SetTagsRequest{Repository: img.Repo, Digest: img.Digest.String(), Tags: []string{"v1"}}
		call(s, client.SetTags, retag)

		s.s3.Heal()
		advanceClock(time.Minute)
	})
}

func TestCacheNodeNeedsNoAccessToTheBucket(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New()
		s := &site{s3: fakes3.New(t).Serve(network, fakes3.Address)}
		s.Cluster = harness.StartWith(t, 3, harness.Options{Net: network, Configure: func(x *harness.Node, c *config.Config) {
			if x.Name == "n3" {
				c.Capacity = config.Capacity{Explicit: true}
				c.Voter = false
			}
		}})

		cache := s.Nodes[2]
		network.Refuse(cache.Name, "s3")
		img := s.push("cold", 5000)
		call(s, client.SetBucket, settings)
		s.moveBlobsToBucket()

		location, _ := largestBlob(img)
		_, _, err := cache.Want(http.StatusOK, http.MethodHead, location, nil)
		s.Must(err)
		s.Must(cache.Pull(img))

		if faults := s.bucket().Faults; len(faults) > 0 {
			t.Errorf("the bucket has the faults %v, want none", faults)
		}
	})
}

func TestSnapshotIsCompleteDespiteAnUnverifiedObject(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		img := s.push("large", 17*mib)
		s.takeSnapshot()
		s.s3.Intercept("GET /images/"+s.objectsOfLayer(img)[0], fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		s.uploadAgain(img)

		s.takeSnapshot()
		if lacks := s.bucket().SnapshotLacks; lacks != 0 {
			t.Errorf("the snapshot lacks %d blobs, want 0 even though a re-uploaded layer's object can't be verified", lacks)
		}
		s.s3.Heal()
	})
}

func TestFirstBackupReportsAForgedObject(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		img := s.push("large", 9*mib)
		s.moveBlobsToBucket()
		losses["forged"](s, s.objectsOfLayer(img)[0])

		point, err := s.openBackupTarget(t.TempDir()).Run(t.Context(), s.Nodes[0].Control(), noProgress)
		if !slices.Contains(point.Missing, layerDigest(img)) {
			t.Errorf("blobs missing from the backup = %v (error: %v), want them to include the layer with the forged object",
				point.Missing, err)
		}
		s.Must(s.Nodes[0].Push(img))
	})
}
