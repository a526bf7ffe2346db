package registries

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/images/inspect"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/images/transfer"
	"pier/internal/egress"
	"pier/test/kit/cosign"
	testimage "pier/test/kit/image"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// migration copies the repository app from a registry to a site, either by import or by scheduled sync.
type migration struct {
	importSite
	hub    upstream.Registry
	url    string
	bySync bool
}

func newMigration(s importSite) *migration {
	listener, err := s.Net.Of("hub").Listen(s.Net.Address())
	s.Must(err)
	m := &migration{importSite: s, url: "http://" + listener.Addr().String()}

	server := &http.Server{Handler: &m.hub}
	go func() { _ = server.Serve(listener) }()
	s.T.Cleanup(func() { _ = server.Close() })

	return m
}

// withImportAndSync runs a test once with `pier import` and once with a scheduled sync, which must give the same
// results.
func withImportAndSync(t *testing.T, test func(m *migration)) {
	t.Parallel()

	for _, way := range []string{"import", "sync"} {
		t.Run(way, func(t *testing.T) {
			inBubble(t, func(_ *testing.T, s importSite) {
				m := newMigration(s)
				m.bySync = way == "sync"
				test(m)
			})
		})
	}
}

// publish puts an image and its parts into the registry. The tag may be empty.
func (m *migration) publish(tag string, image object) object {
	blobs := make(map[digest.Digest][]byte)
	for _, o := range image.all() {
		if o.isManifest {
			m.hub.Put("app", "", o.data, nil)
		} else {
			blobs[o.Digest] = o.data
		}
	}

	m.hub.Put("app", tag, image.data, blobs)
	return image
}

// run copies the tags that match a pattern, and checks which images fail. Each expected failure is an image name
// followed by a part of the reason.
func (m *migration) run(tags string, failures ...string) {
	m.T.Helper()

	result, err := m.attempt(tags)
	m.Must(err)
	wantFailures(m.T, result, failures...)
}

// sync adds the source registry as an upstream, and returns the result of one sync run. It removes the upstream
// afterwards, so that later pulls can't fetch content that the run missed.
func (m *migration) sync(tags string) (transfer.Result, error) {
	ctx, node, caller := m.T.Context(), m.Nodes[0].Mirror(), propose.Internal("test")

	u := mirror.NewUpstream(m.url)
	u.As = ""
	u.Network = egress.Loopback
	u.Ahead = []string{"app"}
	u.Tags = []string{tags}
	m.Must(node.Put(ctx, caller, u))

	var state mirror.SyncState
	m.Eventually("the sync run has ended", func() bool {
		all, err := node.Status(ctx)
		if err != nil || len(all) == 0 {
			return false
		}
		state = all[0].Sync
		return !state.Due
	})
	m.Must(node.Remove(ctx, caller, u.Name, true))
	m.Eventually("the upstream is gone", func() bool { return len(node.Upstreams()) == 0 })

	var result transfer.Result
	result.Notes = state.Last.Notes
	for _, failure := range state.Last.Failures {
		result.Failures = append(result.Failures, transfer.Failure{Image: failure.Image, Reason: failure.Reason})
	}

	if state.Last.Error != "" || state.Last.Done != state.Last.Tags {
		return result, fmt.Errorf("the sync run is unfinished: %+v", state.Last)
	}
	return result, nil
}

func TestSparseIndexNeedsAPolicy(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		absent, present := imageOfYear(2019, layer()), imageOfYear(2020, layer())
		m.publish("1", index(absent, present))
		m.hub.Delete("app", absent.Digest.String())

		m.run("*", "app:1 --sparse-indexes")
		m.wantTags("app", "")

		policy := client.Policy{Pattern: "app", SparseIndexes: true}
		m.Must(client.SetPolicy.Run(m.T.Context(), m.Nodes[0].Control(), policy))
		m.run("*")
		m.wantTags("app", "1=2020")
		m.wantImages("app", map[string]object{"@": present})
	})
}

func TestNestingLimitCountsOnlyIndexes(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		leaf := imageOfYear(2020, layer())
		deep, referrer := leaf, leaf
		for range inspect.MaxDepth {
			deep = index(deep)
			referrer = m.publish("", newSignature(referrer))
		}

		// The index that exceeds the nesting limit is copied first. Its failure must not affect the valid index inside it.
		m.publish("too-deep", index(deep))
		m.publish("fits", index(deep.parts[0], leaf))
		m.hub.Fail(upstream.Only(respondLate, "/manifests/fits"))

		m.run("*", "app:too-deep levels")
		m.wantTags("app", "fits=2020")
		m.wantImages("app", map[string]object{"@": referrer})
	})
}

func TestOnlyDeletedContentMayBeMissing(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		kept := m.publish("kept", imageOfYear(2020, layer()))
		m.publish("deleted", imageOfYear(2020, layer()))
		m.publish("dangling", imageOfYear(2020, layer()))
		deleted := m.publish("", newSignature(kept)).Digest.String()
		dangling := m.publish("", newSignature(kept)).Digest.String()

		m.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			_, reference, _ := strings.Cut(r.URL.Path, "/manifests/")
			switch reference {
			case "deleted", deleted:
				m.hub.Delete("app", reference)
				http.NotFound(w, r)
			case "dangling", dangling:
				http.NotFound(w, r)
			default:
				next.ServeHTTP(w, r)
			}
		})

		m.run("*", "app:dangling lacks the manifest", "app@"+dangling+" lacks the manifest")
		m.wantTags("app", "kept=2020")
	})
}

func TestRefusedReferrerListsProduceOneNote(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		m.publish("1", index(imageOfYear(2020), imageOfYear(2021), imageOfYear(2022), imageOfYear(2023)))
		m.hub.Fail(upstream.Only(upstream.Status(http.StatusForbidden), "/referrers/"))

		result, err := m.attempt("1")
		m.Must(err)
		wantFailures(m.T, result)
		wantNote(m.T, result.Omissions, "app the source refuses to list referrers")
		if len(result.Notes) != 1 {
			m.T.Errorf("the transfer's notes = %v, want exactly one for all refused referrer lists", result.Notes)
		}

		// A refused referrers request must count as a failure if the referrers API works for other manifests, or if the
		// fallback tag can't be read either.
		refused := m.publish("2", index(imageOfYear(2020)))
		m.hub.Fail(upstream.Only(upstream.Status(http.StatusForbidden), "/referrers/"+refused.Digest.String()))
		m.run("2", "app@"+refused.Digest.String()+" 403")

		unknown := m.publish("3", imageOfYear(2020))
		m.hub.Fail(upstream.Only(upstream.Status(http.StatusForbidden), unknown.Digest.Encoded()))
		m.run("3", "app@"+unknown.Digest.String()+" 403")
	})
}

func TestOne404OfTheReferrersAPIAffectsOneImage(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		var signatures []object
		for i := range 20 {
			img := m.publish(fmt.Sprint("v", i+1), imageOfYear(2020, layer()))
			signatures = append(signatures, m.publish("", newSignature(img)))
		}

		unlucky := m.publish("v10.5", imageOfYear(2020, layer()))
		m.hub.Fail(upstream.Only(upstream.Status(http.StatusNotFound), "/referrers/"+unlucky.Digest.String()))
		m.run("*", "app@"+unlucky.Digest.String()+" 404")
		if missing := m.countMissing(signatures); missing > 0 {
			m.T.Errorf("%d signatures of the other images are missing, want none", missing)
		}
	})
}

func TestTransferAsksTwiceForTheReferrersAPI(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		img := m.publish("1", index(imageOfYear(2020), imageOfYear(2021), imageOfYear(2022)))
		signed := m.publish("", newSignature(img))
		m.hub.Fail(upstream.Only(upstream.Status(http.StatusNotFound), "/referrers/"))

		result, err := m.attempt("1")
		m.Must(err)
		wantFailures(m.T, result)
		if !strings.Contains(fmt.Sprint(result.Notes), "no referrers API was found for") {
			m.T.Errorf("the transfer's notes = %v, want one about the missing API", result.Notes)
		}

		asked := m.hub.Count("/referrers/")
		if asked != 2 {
			m.T.Errorf("the source got %d requests for referrers, want 2", asked)
		}

		// This time, only the first request fails.
		var hasFailed atomic.Bool
		m.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if hasFailed.Swap(true) {
				next.ServeHTTP(w, r)
				return
			}
			w.WriteHeader(http.StatusNotFound)
		}, "/referrers/"))

		result, err = m.attempt("1")
		m.Must(err)
		wantFailures(m.T, result)
		if m.countMissing([]object{signed}) > 0 || strings.Contains(fmt.Sprint(result.Notes), "referrers") {
			m.T.Errorf("the signature is missing, or the notes %v mention referrers; want neither", result.Notes)
		}
	})
}

// countMissing returns how many of the manifests the repository app lacks.
func (s importSite) countMissing(manifests []object) (missing int) {
	for _, o := range manifests {
		if _, err := s.Nodes[0].State().StatManifest("app", o.Digest); err != nil {
			missing++
		}
	}
	return missing
}

func TestImageArrivesIfItsReferrersCannotBeListed(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		img := m.publish("1", imageOfYear(2020, layer()))
		m.hub.Fail(upstream.Only(upstream.Status(http.StatusInternalServerError), "/referrers/"))

		m.run("*", "app@"+img.Digest.String()+" 500")
		m.wantImages("app", map[string]object{"1": img})

		m.hub.Fail(upstream.Only(upstream.Status(http.StatusTooManyRequests), "/referrers/"))
		m.run("*", "app@"+img.Digest.String()+" 429")
	})
}

func TestAttachmentTagsFollowTheImagesInTheDestination(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		earlier := m.publish("v1", imageOfYear(2020, layer()))
		m.run("v1")

		selected := m.publish("v2", imageOfYear(2021, layer()))
		unselected := m.publish("dev", imageOfYear(2022, layer()))
		sign := func(subject object) object { return m.publish(signatureTag(subject), imageOfYear(1970, layer())) }

		sbom := m.publish("sha256-"+selected.Digest.Encoded()+".sbom", imageOfYear(1970, layer()))
		want := map[string]object{signatureTag(earlier): sign(earlier), signatureTag(sbom): sign(sbom)}
		unwanted := sign(unselected)

		m.run("v2")
		m.wantImages("app", want)
		m.wantNoManifest("app", unwanted)
	})
}

func TestOnlyForeignLayersMayBeMissing(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		hosted, elsewhere, lost := layer(), layer(), layer()
		hosted.URLs = []string{"https://vendor.example/1"}
		elsewhere.URLs = []string{"https://vendor.example/2"}

		m.publish("foreign", imageOfYear(2020, hosted, elsewhere))
		m.publish("broken", imageOfYear(2020, lost))
		m.hub.Delete("app", elsewhere.Digest.String())
		m.hub.Delete("app", lost.Digest.String())

		m.run("*", "app:broken the source lacks the layer")
		m.wantTags("app", "foreign=2020")
		m.wantImages("app", map[string]object{"@": hosted})
	})
}

// Index entries that aren't image manifests must be copied too. BuildKit's caches list layers in an index, and an
// artifact's manifest can have any media type.
func TestIndexEntriesOfUnknownTypesAreCopied(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		data := layer()
		const mediaType = "application/example+json"
		body := fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"data":%q}`, mediaType, data.Digest)
		artifact := manifest(testimage.NewBlob(mediaType, body), data)
		mixed := m.publish("1", index(layer(), artifact))

		m.run("*")
		m.wantImages("app", map[string]object{"1": mixed})
	})
}

func TestTemporaryErrorDoesNotFailLaterTags(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		shared := imageOfYear(2020, layer())
		m.publish("early", index(shared))
		m.publish("late", index(shared))

		var recovered atomic.Bool
		m.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if strings.HasSuffix(r.URL.Path, "/late") {
				respondLate(w, r, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					recovered.Store(true)
					next.ServeHTTP(w, r)
				}))
				return
			}
			if strings.HasSuffix(r.URL.Path, shared.Digest.String()) && !recovered.Load() {
				w.WriteHeader(http.StatusBadGateway)
				return
			}
			next.ServeHTTP(w, r)
		})

		m.run("*", "app:early 502")
		m.wantTags("app", "late=2020")
	})
}

func TestOnlyForeignLayersMayBeRefused(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		refused := layer()
		m.publish("ordinary", imageOfYear(2020, refused))
		refused.URLs = []string{"https://vendor.example/1"}
		m.publish("foreign", imageOfYear(2020, refused))
		m.hub.Fail(upstream.Only(upstream.Status(http.StatusForbidden), refused.Digest.String()))

		m.run("*", "app:ordinary 403")
		m.wantTags("app", "foreign=2020")
	})
}

func TestSignedTagsArriveInOneRun(t *testing.T) {
	tier.Full(t)

	withImportAndSync(t, func(m *migration) {
		ctx, control, key := m.T.Context(), m.Nodes[0].Control(), cosign.NewKey()
		policy := client.Policy{Pattern: "app", Signers: []string{"release"}, SignedTags: []string{"v*"}}
		_, err := client.AddUser.Do(ctx, control, client.UserRequest{Name: "root", Password: "root's password"})
		m.Must(err)
		m.Must(client.AddSigner.Run(ctx, control, client.Signer{Name: "release", Keys: []string{key.Public()}}))
		m.Must(client.SetPolicy.Run(ctx, control, policy))

		byTag := m.publish("v1", imageOfYear(2020, layer()))
		byReferrer := m.publish("v2", imageOfYear(2020, layer()))
		m.publish("v3", byReferrer)
		m.publish("v4", imageOfYear(2020, layer()))
		for _, a := range []cosign.Artifact{key.SignWithTag(byTag.Digest), key.Sign(byReferrer.Digest)} {
			m.hub.Put("app", a.Tag, a.Body(), a.Blobs)
		}

		m.run("*", "app:v4 release")
		m.wantTags("app", "v3=2020 v2=2020 v1=2020")
	})
}
