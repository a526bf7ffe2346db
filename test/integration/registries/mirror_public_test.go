package registries

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/upstream"
)

func withAccount(u *mirror.Upstream) { u.User, u.Password = upstream.User, upstream.Password }

func withPrivateImages(u *mirror.Upstream) {
	withAccount(u)
	u.Allow = []string{"**"}
}

// guardHub gives the hub accounts, and makes the given repositories private.
func (s *site) guardHub(private ...string) *upstream.Accounts {
	accounts := &upstream.Accounts{}
	for _, name := range private {
		accounts.Hide(name)
	}

	s.hub.Fail(accounts.Guard)
	return accounts
}

// changeUpstream changes settings through the admin API.
func (s *site) changeUpstream(settings client.UpstreamSettings) client.UpstreamChange {
	s.T.Helper()

	request := client.UpstreamRequest{Name: hubName, Settings: settings}
	change, err := client.SetUpstream.Do(s.T.Context(), s.Leader().Control(), request)
	s.Must(err)
	s.Quiesce()
	return change
}

// wantWithheld checks that no node serves any part of an image, and that the refusal names the flags.
func (s *site) wantWithheld(img harness.Image) {
	s.T.Helper()

	paths := []string{tagPath(img), "/v2/" + img.Repo + "/manifests/" + img.Digest.String()}
	for d := range img.Blobs {
		paths = append(paths, blobPath(img, d))
	}

	for _, x := range s.Nodes {
		for _, path := range paths {
			body, _, err := x.Want(http.StatusNotFound, http.MethodGet, path, nil)
			s.Must(err)
			if !strings.Contains(string(body), "--allow") || !strings.Contains(string(body), "--also-public") {
				s.T.Errorf("the refusal of %s = %s, want it to name both flags", path, body)
			}
		}
	}
}

func TestAllowAndAlsoPublicSelectTheRepositories(t *testing.T) {
	for name, tc := range map[string]struct {
		settings client.UpstreamSettings
		served   string
	}{
		"default":     {client.UpstreamSettings{}, "open"},
		"list":        {client.UpstreamSettings{"allow": "ours"}, "ours"},
		"also public": {client.UpstreamSettings{"allow": "ours", "also-public": "true"}, "open ours"},
		"all":         {client.UpstreamSettings{"allow": "**"}, "open ours theirs"},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 1, withAccount)
			s.guardHub("ours", "theirs")
			s.changeUpstream(tc.settings)

			for _, repo := range []string{"open", "ours", "theirs"} {
				img := s.publish(repo, "1", 100)
				if strings.Contains(tc.served, repo) {
					s.Must(s.Nodes[0].Pull(img))
				} else {
					s.wantWithheld(img)
				}
			}
		})
	}
}

func TestPublicImagesAreDownloadedWithTheAccount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, withAccount)
		s.guardHub().LimitsStrangers.Store(true)

		index, platforms := s.publishIndex("app", "1", "amd64")
		s.get("/v2/hub/app/manifests/typo", http.StatusNotFound, "MANIFEST_UNKNOWN")
		for _, x := range s.Nodes {
			s.Must(x.Pull(index))
			s.Must(x.PullDigests(platforms[0]))
		}
	})
}

// Other machines behind the same address may have used up the limit for strangers, and a registry may then refuse HEAD.
func TestAccountWorksWhileStrangersGetNoManifests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, withAccount)
		accounts := s.guardHub("secret")
		s.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if r.Header.Get("Authorization") == "Bearer stranger" && strings.Contains(r.URL.Path, "/manifests/") {
				w.WriteHeader(http.StatusTooManyRequests)
				return
			}
			accounts.Guard(w, r, next)
		})

		s.Must(s.Nodes[0].Pull(s.publish("app", "1", 100)))
		s.Must(s.Nodes[0].Pull(s.publish("app", "1", 100)))
		s.wantWithheld(s.publish("secret", "1", 100))

		accounts.Hide("app")
		s.wantWithheld(s.publish("app", "2", 100))
	})
}

func TestRepositoryThatTurnsPrivateKeepsOnlyWhatIsCached(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		accounts := s.guardHub()
		old := s.publish("app", "1", 1000)
		s.Must(s.Nodes[0].Pull(old))

		// The account comes later, and nothing may be evicted that Pier couldn't fetch again.
		accounts.Hide("app")
		s.setUpstream(func(u *mirror.Upstream) {
			withAccount(u)
			u.Limit = 1
		})

		moved, added := s.publish("app", "1", 100), s.publish("app", "2", 100)
		s.wantWithheld(added)
		s.get("/v2/hub/app/manifests/"+moved.Digest.String(), http.StatusNotFound, "--allow")
		s.get("/v2/hub/app/tags/list", http.StatusOK, `["1"]`)

		time.Sleep(time.Minute)
		s.wantStale(old, "no longer has this tag")

		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		s.wantStale(old, "502")
	})
}

func TestRemovingTheAllowListWithholdsPrivateContent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, withAccount)
		accounts := s.guardHub()
		s.Must(s.Nodes[0].Pull(s.publish("app", "1", 100)))

		// The repository has been recorded as public, but now gets private content.
		accounts.Hide("app")
		s.changeUpstream(client.UpstreamSettings{"allow": "**"})
		secret, open := s.publish("app", "2", 100), s.publish("open", "1", 100)
		s.Must(s.Nodes[0].Pull(secret))
		s.Must(s.Nodes[0].Pull(open))

		if excluded := s.changeUpstream(client.UpstreamSettings{"allow": ""}).Excluded; fmt.Sprint(excluded) != "[hub/app]" {
			t.Errorf("removing the list excludes %v, want only hub/app", excluded)
		}
		s.wantWithheld(secret)

		mount := "/v2/mine/blobs/uploads/?from=hub/app&mount=" + secret.AnyBlob().String()
		_, _, err := s.Nodes[0].Want(http.StatusAccepted, http.MethodPost, mount, nil)
		s.Must(err)

		if err := s.Leader().Mirror().Remove(t.Context(), admin(), hubName, false); err == nil {
			t.Error("the upstream was removed, want a refusal, because hub/app would become an ordinary repository")
		}

		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		s.wantStale(open, "502")
	})
}

func TestPullProvesThatAStoredRepositoryIsPublic(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, withPrivateImages)
		accounts := s.guardHub()
		img := s.publish("app", "1", 100)
		s.Must(s.Nodes[0].Pull(img))
		s.Must(s.Nodes[0].Pull(s.publish("app", "2", 100)))

		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		s.changeUpstream(client.UpstreamSettings{"allow": ""})
		s.get(tagPath(img), http.StatusServiceUnavailable, "502")

		// The upstream no longer has the first stored image, but shows the second.
		s.hub.Delete("app", img.Digest.String())
		s.hub.Fail(accounts.Guard)
		time.Sleep(time.Minute)
		s.Must(s.Nodes[0].PullDigests(img))
	})
}

// A stranger must not be able to tell a private repository, cached or not, from one that doesn't exist.
func TestPublicNameDoesNotPublishStoredPrivateImages(t *testing.T) {
	for name, change := range map[string]func(*site, harness.Image){
		"a public repository takes the name": func(s *site, secret harness.Image) {
			s.hub.Delete("app", secret.Digest.String())
			s.publish("app", "public", 100)
			s.guardHub()
		},
		"strangers get names, but no manifests": func(s *site, _ harness.Image) {
			accounts := s.guardHub()
			s.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if r.Header.Get("Authorization") == "Bearer stranger" && strings.Contains(r.URL.Path, "/manifests/") {
					w.WriteHeader(http.StatusTooManyRequests)
					return
				}
				accounts.Guard(w, r, next)
			})
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 1, withPrivateImages)
			s.guardHub("app")
			secret := s.publish("app", "1", 100)
			s.Must(s.Nodes[0].Pull(secret))
			s.changeUpstream(client.UpstreamSettings{"allow": ""})

			change(s, secret)
			time.Sleep(time.Minute)
			_, _, _ = s.Nodes[0].Do(http.MethodGet, "/v2/hub/app/manifests/public", nil)

			if err := s.Nodes[0].PullDigests(secret); err == nil {
				t.Error("the private image is served, want a refusal")
			}
		})
	}
}

func TestRefusalsDoNotRevealPrivateRepositories(t *testing.T) {
	for name, allow := range map[string]string{"no list": "", "another list": "other"} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 1, withPrivateImages)
			s.guardHub("fetched", "distant", "absent")

			img := s.publish("fetched", "1", 100)
			s.hub.Put("distant", "1", img.Manifest, img.Blobs)
			s.Must(s.Nodes[0].Pull(img))
			s.Must(s.Nodes[0].PullDigests(s.publishReferrer(img)))
			s.Must(s.Nodes[0].Push(harness.NewImage("mine", "1", 100)))
			s.changeUpstream(client.UpstreamSettings{"allow": allow})

			control := s.Leader().Control()
			for _, name := range []string{"root", "guest"} {
				s.Must(client.AddUser.Run(t.Context(), control, client.UserRequest{Name: name, Password: "correct horse"}))
			}
			s.Must(client.AddGrant.Run(t.Context(), control, client.Grant{Subject: "anonymous", Right: "pull", Pattern: "**"}))

			// The admin API needs a login, whereas pages ignore it.
			guest := s.Nodes[0].As(ociclient.Basic("guest", "correct horse"))
			see := func(path, repo string) string {
				resp, body, err := guest.Do(http.MethodGet, strings.ReplaceAll(path, "REPO", repo), nil)
				s.Must(err)

				text := strings.ReplaceAll(string(body), resp.Header.Get("X-Request-Id"), "")
				return strings.ReplaceAll(resp.Status+resp.Header.Get("Warning")+text, strings.TrimPrefix(repo, "hub/"), "REPO")
			}

			for _, path := range []string{
				"/v2/REPO/manifests/1",
				"/v2/REPO/manifests/" + img.Digest.String(),
				"/v2/REPO/blobs/" + img.AnyBlob().String(),
				"/v2/REPO/tags/list",
				"/v2/REPO/referrers/" + img.Digest.String(),
				"/REPO",
				"/REPO:1",
				client.Prefix + client.ListTags.Path + "?repository=REPO",
			} {
				want := see(path, "hub/absent")
				for _, repo := range []string{"hub/fetched", "hub/distant"} {
					if got := see(path, repo); got != want {
						t.Errorf("%s for %s = %q, want the response for a missing repository, %q", path, repo, got, want)
					}
				}
			}

			for _, path := range []string{"/v2/_catalog", "/", "/?q=hub", "/?q=1", client.Prefix + "/repositories"} {
				if got := see(path, "hub/fetched"); strings.Contains(got, "REPO") || !strings.HasPrefix(got, "200") {
					t.Errorf("%s = %.300s, want a listing without the private repository", path, got)
				}
			}
		})
	}
}

func TestSyncReportsPrivateRepositoriesInsteadOfCopyingThem(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, withAccount)
		s.guardHub("secret")
		open, secret := s.publish("open", "1", 100), s.publish("secret", "1", 100)

		draft := s.status().Upstream.Draft()
		draft.Ahead = []string{"**"}
		plan := s.Leader().Mirror().Syncer.Plan(t.Context(), draft)

		s.changeUpstream(client.UpstreamSettings{"ahead": "**"})
		s.Eventually("the sync has ended", func() bool { return !s.status().Sync.Due })

		for _, run := range []mirror.Progress{plan, s.status().Sync.Last} {
			failures := fmt.Sprint(run.Failures)
			if run.Changed != 1 || !strings.Contains(failures, "hub/secret") || !strings.Contains(failures, "--allow") {
				t.Errorf("the run = %+v, want one new tag, and a failure that names hub/secret and --allow", run)
			}
		}
		if !s.hasWholeImage(open) || s.hasWholeImage(secret) {
			t.Error("the sync hasn't copied exactly the public image")
		}
	})
}

func TestPublicRecordLastsAsLongAsItsRepository(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		s.Must(s.Nodes[0].Pull(s.publish("app", "1", 100)))
		s.get("/v2/hub/typo/manifests/1", http.StatusNotFound, "MANIFEST_UNKNOWN")
		s.Quiesce()

		wantRecords := func(when string, want int) {
			records, err := s.Leader().State().Documents(fsm.KindPublic)
			if s.Must(err); len(records) != want {
				t.Errorf("%s, the records = %v, want %d", when, records, want)
			}
		}

		control := s.Leader().Control()
		s.Must(client.DeleteRepository.Run(t.Context(), control, client.RepositoryName{Repository: "hub/app"}))
		wantRecords("with the repository in the trash", 1)

		s.Must(client.Collect.Run(t.Context(), control, client.CollectRequest{Trash: true}))
		wantRecords("after the trash was emptied", 0)
	})
}
