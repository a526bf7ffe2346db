package scanners

import (
	"context"
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/scan"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
)

// pushRefused sets a policy that requires scans, and pushes an unscanned image. The image is stored, but its tag is
// refused.
func (s *site) pushRefused() harness.Image {
	must(s.t, client.AddUser.Run(s.t.Context(), s.api, client.UserRequest{Name: "root", Password: "correct horse"}))
	gate := client.Policy{Pattern: "team/**", ScannedTags: []string{"v*"}, FailOn: "critical"}
	must(s.t, client.SetPolicy.Run(s.t.Context(), s.api, gate))

	img := harness.NewImage("team/app", "v1", 100)
	if s.As(ociclient.Basic("root", "correct horse")).Push(img) == nil {
		s.t.Fatal("the push of an unscanned release succeeded, want a refusal")
	}
	return img
}

func TestFailOnSkipsUntaggedImagesUnlessSelectedByDigest(t *testing.T) {
	s := newSite(t)
	refused := s.pushRefused()

	o := s.options(replay)
	if results := s.run(o); len(results) != 2 {
		t.Errorf("results of a scan without --fail-on = %+v, want both the tagged and the untagged image", results)
	}

	o.Gate = true
	if results := s.run(o); len(results) != 1 || results[0].Digest != s.image.Digest.String() {
		t.Errorf("--fail-on with a pattern has the results %+v, want only the tagged image", results)
	}

	o.Selectors = []scan.Selector{{Pattern: refused.Repo, Reference: refused.Digest.String()}}
	if results := s.run(o); len(results) != 1 {
		t.Errorf("--fail-on with a digest has the results %+v, want the refused image", results)
	}
}

func TestFollowScansARefusedImageFirst(t *testing.T) {
	s := newSite(t)
	refused := s.pushRefused()

	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	var first scan.Result
	o := s.options(replay)
	o.Every = time.Hour
	o.OnResult = func(result scan.Result) {
		first = result
		stop()
	}

	if err := scan.Follow(ctx, s.api, o); first.Digest != refused.Digest.String() {
		t.Errorf("first result of scan.Follow = %+v (error: %v), want the image %s, whose tag was refused",
			first, err, refused.Digest)
	}
}

func TestFollowScansAPulledImageAfterTheTaggedOnes(t *testing.T) {
	s := newSite(t)
	must(t, s.Pull(s.image))
	current := harness.NewImage(s.image.Repo, s.image.Tag, 100)
	must(t, s.Push(current))

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var scanned []string
	o := s.options(replay)
	o.Every = time.Hour
	o.OnResult = func(result scan.Result) {
		if scanned = append(scanned, result.Digest); len(scanned) == 2 {
			cancel()
		}
	}

	err := scan.Follow(ctx, s.api, o)
	if want := []string{current.Digest.String(), s.image.Digest.String()}; !slices.Equal(scanned, want) {
		t.Errorf("scan.Follow has scanned %v (error: %v), want %v", scanned, err, want)
	}
}
