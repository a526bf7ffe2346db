package registries

import (
	"errors"
	"net/http"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

const delay = 5 * time.Minute

// delayed configures an upstream to delay the updates of tags.
func delayed(u *mirror.Upstream) { u.Delay = delay }

func TestTagUpdateIsServedOnlyAfterTheDelay(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, delayed)
		old := s.publish("app", "latest", 1000)
		s.Must(s.Nodes[0].Pull(old)) // The first pull of a tag isn't delayed.

		next := s.put(editManifest(harness.NewImage("app", "latest", 1000), func(m *v1.Manifest) {
			// Give the new image an old creation date, which must not shorten the delay of the tag update.
			m.Annotations = map[string]string{v1.AnnotationCreated: "1999-01-01T00:00:00Z"}
		}))
		waitForCacheExpiry()
		seen := time.Now()

		for _, x := range s.Nodes {
			s.Must(x.Pull(old))
			_, resp, err := x.Want(http.StatusOK, http.MethodHead, tagPath(old), nil)
			if s.Must(err); resp.Header.Get("Docker-Content-Digest") != old.Digest.String() {
				t.Errorf("%s answers a HEAD with %v, want the digest of the old image", x.Name, resp.Header)
			}
			s.Must(x.PullDigests(next)) // A pull by digest isn't delayed, and doesn't move the tag.
		}

		moves, err := s.Leader().Mirror().Updates.List(hubName)
		if s.Must(err); len(moves) != 1 || moves[0].To != next.Digest || moves[0].Tag != "latest" {
			t.Fatalf("pending updates = %+v, want one that moves latest to the new image", moves)
		}

		for _, x := range s.Nodes { // The pending update survives restarts.
			x.Stop()
			x.Start()
			s.WaitReady()
		}

		time.Sleep(time.Until(seen.Add(delay - 5*time.Second)))
		s.Must(s.Nodes[1].Pull(old))

		time.Sleep(10 * time.Second)
		s.Must(s.Nodes[1].Pull(next))
		if n := s.status().Waiting; n != 0 {
			t.Errorf("%d updates are pending after the delay, want none", n)
		}
	})
}

func TestImageWithdrawnDuringTheDelayIsNeverServed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, delayed)
		good := harness.NewImage("app", "latest", 1000)
		old := s.put(good)
		s.Must(s.Nodes[0].Pull(old))
		hijacked, other := harness.NewImage("app", "latest", 1000), harness.NewImage("app", "latest", 1000)
		for _, img := range []harness.Image{hijacked, good, hijacked, other, hijacked} {
			s.put(img)
			time.Sleep(delay - time.Minute)
			s.Must(s.Nodes[0].Pull(old))
		}
	})
}

func TestAcceptingAnUpdateEndsItsDelay(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, delayed)
		old := s.publish("app", "latest", 1000)
		s.Must(s.Nodes[0].Pull(old))

		moves := s.Nodes[1].Mirror().Updates
		if _, err := moves.Accept(t.Context(), admin(), "hub/app", "latest", ""); !errors.Is(err, mirror.ErrNotWaiting) {
			t.Errorf("Accept without a pending update = %v, want ErrNotWaiting", err)
		}

		next := s.publish("app", "latest", 1000)
		waitForCacheExpiry()
		for _, x := range s.Nodes {
			s.Must(x.Pull(old))
		}

		s.publish("app", "latest", 1000) // The administrator hasn't seen this image, so Accept must not pick it.
		_, err := moves.Accept(t.Context(), admin(), "hub/app", "latest", "")
		s.Must(err)
		for _, x := range s.Nodes {
			s.Must(x.Pull(next))
		}

		fix := s.publish("other", "latest", 1000)
		s.Must(s.Nodes[0].Pull(fix))
		fix = s.publish("other", "latest", 1000) // Accept must find this update although no client has requested it.
		waitForCacheExpiry()
		_, err = moves.Accept(t.Context(), admin(), "hub/other", "latest", "")
		s.Must(errors.Join(err, s.Nodes[0].Pull(fix)))
	})
}

func TestUpdateDelayAlsoAppliesToSyncRuns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, func(u *mirror.Upstream) { u.Delay, u.Ahead = delay, []string{"**"} })
		old := s.publish("app", "latest", 1000)
		s.sync()
		next := s.publish("app", "latest", 1000)
		s.sync()
		s.Must(s.Nodes[0].Pull(old))
		time.Sleep(delay)
		if s.sync(); !s.hasWholeImage(next) {
			t.Error("the sync run after the delay didn't copy the new image, want it copied")
		}
		s.Must(s.Nodes[0].Pull(next))
	})
}

// The update delay must also apply to a tag that was only requested with HEAD, which is all that a client sends if it
// already has the image.
func TestUpdateDelayAppliesToTagsRequestedOnlyByHEAD(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, delayed)
		old := s.publish("app", "latest", 1000)
		_, _, err := s.Nodes[0].Want(http.StatusOK, http.MethodHead, tagPath(old), nil)
		s.Must(err)
		s.publish("app", "latest", 1000)
		waitForCacheExpiry()
		s.Must(s.Nodes[0].Pull(old))
	})
}
