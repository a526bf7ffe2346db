package registries

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/datadir"
	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// evictedImage returns the image hub/team/app:1 after its layers were evicted.
func (s *site) evictedImage() harness.Image {
	s.T.Helper()

	img := s.publish("team/app", "1", 10_000)
	s.Must(s.Nodes[0].Pull(img))
	s.setUpstream(func(u *mirror.Upstream) { u.Limit = 5000 })
	s.Eventually("the image is evicted", func() bool { return !s.hasWholeImage(img) })
	s.setUpstream(func(u *mirror.Upstream) { u.Limit = 0 })
	return img
}

func TestDetachingNeedsAllLayers(t *testing.T) {
	tier.Full(t)

	put := func(change func(*mirror.Upstream)) func(*site) error {
		return func(s *site) error {
			m := s.Nodes[0].Mirror()
			u, _ := m.Upstreams().Named(hubName)
			change(&u)
			return m.Put(s.T.Context(), admin(), u)
		}
	}

	for name, detach := range map[string]func(*site) error{
		"remove":  func(s *site) error { return s.Nodes[0].Mirror().Remove(s.T.Context(), admin(), hubName, false) },
		"offline": put(func(u *mirror.Upstream) { u.Offline = true }),
		"longer prefix": put(func(u *mirror.Upstream) {
			u.Name = "other.example"
			u.As = "hub/team"
			u.Generation = 0
		}),
		"rename": func(s *site) error {
			request := client.RepositoryRequest{Repository: "hub/team/app", To: "kept"}
			return client.RenameRepository.Run(s.T.Context(), s.Nodes[0].Control(), request)
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 1, nil)
			img := s.evictedImage()

			err := detach(s)
			if err == nil || !strings.Contains(err.Error(), "hub/team/app:1 have no layers") {
				t.Fatalf("detaching returned the error %v, want a refusal that names the evicted image", err)
			}

			s.Must(s.Nodes[0].Pull(img))
			s.Must(detach(s))
		})
	}
}

func TestExcludedRepositoryIsNotEvicted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.cacheImages(1, 10_000)[0]

		s.setUpstream(func(u *mirror.Upstream) { u.Allow = []string{"other"} })
		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 5000 })
		time.Sleep(time.Minute)

		if !s.hasWholeImage(img) {
			t.Error("the image was evicted, although Pier may not ask the upstream whether it still has it")
		}
	})
}

func TestRestoreWarnsAboutMissingLayers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.evictedImage()

		var warning string
		operator := client.New(client.Options{
			Socket: datadir.Socket(s.Nodes[0].Dir), Dial: s.DialContext, Warn: func(text string) { warning = text },
		})

		s.Must(client.DeleteRepository.Run(t.Context(), operator, client.RepositoryName{Repository: img.Repo}))
		s.Must(client.RestoreRepository.Run(t.Context(), operator, client.RepositoryRequest{Repository: img.Repo, To: "a"}))
		if !strings.Contains(warning, "a:1 can't be pulled") {
			t.Errorf("restoring the repository warned %q, want a warning that a:1 can't be pulled", warning)
		}

		tag := client.SetTagsRequest{Repository: "a", Digest: img.Digest.String(), Tags: []string{"2"}}
		err := client.SetTags.Run(t.Context(), operator, tag)
		if err == nil || !strings.Contains(err.Error(), "lacks layers") {
			t.Errorf("setting a tag = %v, want a refusal that names the missing layers", err)
		}

		// A deletion can still be undone.
		_, _, err = s.Nodes[0].Want(http.StatusAccepted, http.MethodDelete, "/v2/a/manifests/"+img.Digest.String(), nil)
		s.Must(err)
		s.Must(client.SetTags.Run(t.Context(), operator, tag))
		if !strings.Contains(warning, "a:2 can't be pulled") {
			t.Errorf("restoring the image warned %q, want a warning that a:2 can't be pulled", warning)
		}
	})
}
