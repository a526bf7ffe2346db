package simulation

import (
	"errors"
	"net/http"
	"path"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

// freshness is how long the upstreams of this file serve a tag before they ask the hub again.
const freshness = time.Second

// withheldImage is an upstream image that Pier must not serve to the guest robot for the rest of the run.
type withheldImage struct {
	image
	reason string
}

// addMirrorRules adds upstreams for the hub at url, to which a policy or a delay applies.
func (s *simulation) addMirrorRules(url string) {
	via := s.nodes[0]

	for _, settings := range []client.UpstreamSettings{
		{"as": "ruled/plain"},
		{"as": "ruled/signed"},
		{"as": "ruled/delayed", "delay": "30d"},
		{"as": "ruled/quota/mirror"},
	} {
		settings["url"] = url
		settings["fresh"] = freshness.String()
		request := client.UpstreamRequest{Name: path.Base(settings["as"]) + ".example", Settings: settings}
		s.cluster.Must(call(s, via, client.AddUpstream, request))
	}

	guarded := s.serve("guarded-hub", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.hub.accounts.Guard(w, r, s.hub)
	}))
	s.cluster.Must(call(s, via, client.AddUpstream, client.UpstreamRequest{
		Name:     "account.example",
		Settings: client.UpstreamSettings{"url": guarded, "as": "ruled/account", "user": upstream.User},
		Password: upstream.Password,
	}))

	s.hub.key = cosign.NewKey()
	s.cluster.Must(call(s, via, client.AddSigner, client.Signer{Name: "vendor", Keys: []string{s.hub.key.Public()}}))
	s.cluster.Must(call(s, via, client.AddGrant, client.Grant{Subject: "guest", Right: "pull", Pattern: "ruled/**"}))

	for _, policy := range []client.Policy{
		{Pattern: "ruled/plain/**", Immutable: []string{"v*"}},
		{Pattern: "ruled/signed/**", Signers: []string{"vendor"}},
		{Pattern: "ruled/quota/**", Quota: quota},
	} {
		s.cluster.Must(call(s, via, client.SetPolicy, policy))
	}
}

// cacheWithoutFaults heals the cluster, and returns a new image that is cached on every node.
func (s *simulation) cacheWithoutFaults(prefix, tag string) image {
	s.heal()

	img := newImage(s.newName(prefix+"/lib"), tag)
	s.hub.publish(img)
	s.requireGuestPulls(img, "an image can't be cached")
	s.sleep(freshness)
	return img
}

// requireGuestPulls checks that every node gives the guest the image for its tag.
func (s *simulation) requireGuestPulls(img image, violation string) {
	for _, x := range s.running() {
		s.require(retryTimeout, violation, func() error {
			if !s.servesToGuest(x, http.MethodHead, img) || !s.servesToGuest(x, http.MethodGet, img) {
				return errors.New(x.Name + " doesn't serve the image for its tag")
			}
			return x.registry.As(s.guest.credentials).PullDigests(img)
		})
	}
}

// servesToGuest reports whether a node resolves the image's tag to that image for the guest robot.
func (s *simulation) servesToGuest(via *node, method string, img image) bool {
	guest := via.registry.As(s.guest.credentials)
	_, response, err := guest.Want(http.StatusOK, method, "/v2/"+img.Repo+"/manifests/"+img.Tag, nil)
	return err == nil && response.Header.Get("Docker-Content-Digest") == img.Digest.String()
}

// publishForbiddenImage publishes an image that the guest must never get, and tries to pull it.
func (s *simulation) publishForbiddenImage(img image, reason string) {
	s.notef("the hub offers %s (%.15s), which %s", nameOf(img), img.Digest, reason)
	s.hub.publish(img)
	s.hub.withheld = append(s.hub.withheld, withheldImage{img, reason})

	s.sleep(2 * freshness)
	pullWithheld(s)
}

// pullWithheld asks a node for the withheld images. No fault may make it serve one.
func pullWithheld(s *simulation) bool {
	via := s.anyNode()
	for _, withheld := range s.hub.withheld {
		for _, method := range []string{http.MethodHead, http.MethodGet} {
			if s.servesToGuest(via, method, withheld.image) {
				s.failf("%s answered %s %s with an image that %s, want that image withheld",
					via, method, nameOf(withheld.image), withheld.reason)
			}
		}
	}
	return true
}

// moveImmutableTagAtUpstream moves a tag at the hub that is immutable in Pier.
func moveImmutableTagAtUpstream(s *simulation) bool {
	release := s.cacheWithoutFaults("ruled/plain", "v1")

	s.publishForbiddenImage(newImage(release.Repo, release.Tag), "replaces an immutable tag")
	s.requireGuestPulls(release, "an immutable mirrored tag has lost its image")
	return true
}

// makeRepositoryPrivate hides a cached repository at the hub, and moves its tag. Pier's account can read the new image.
func makeRepositoryPrivate(s *simulation) bool {
	s.heal()
	if s.anyNode().State().Level() < fsm.Level {
		return false
	}

	public := s.cacheWithoutFaults("ruled/account", "latest")
	s.hub.accounts.Hide(path.Base(public.Repo))

	s.publishForbiddenImage(newImage(public.Repo, public.Tag), "is private")
	s.requireGuestPulls(public, "an image is no longer served after its repository has become private")
	return true
}

// moveDelayedTag moves a tag at an upstream with a delay. Deleting the tag in Pier must not end the delay.
func moveDelayedTag(s *simulation) bool {
	trusted := s.cacheWithoutFaults("ruled/delayed", "latest")
	s.publishForbiddenImage(newImage(trusted.Repo, trusted.Tag), "is still delayed")

	_ = call(s, s.anyNode(), client.DeleteRepository, client.RepositoryName{Repository: trusted.Repo})
	s.sleep(2 * freshness)
	pullWithheld(s)
	return true
}

// purgeMirroredImage purges an image that the hub still has.
func purgeMirroredImage(s *simulation) bool {
	img := s.cacheWithoutFaults("ruled/plain", "latest")

	request := client.PurgeRequest{Repository: img.Repo, Digest: img.Digest.String()}
	if call(s, s.anyNode(), client.Purge, request) != nil {
		return false
	}

	s.publishForbiddenImage(img, "was purged")
	return true
}

// mirrorUnsignedImage offers an unsigned and a signed image under a signature policy.
func mirrorUnsignedImage(s *simulation) bool {
	repo := s.newName("ruled/signed/lib")
	s.publishForbiddenImage(newImage(repo, "debug"), "is not signed")

	// The node's own client may push, which must not help a container runtime.
	via := s.anyNode()
	target := "/v2/" + repo + "/manifests/debug"
	_, _, err := via.registry.Want(http.StatusOK, http.MethodGet, target, nil, "User-Agent", "containerd/v2.1.0")
	if err == nil {
		s.failf("%s served the unsigned image %s:debug to containerd, want a refusal", via, repo)
	}

	signed := newImage(repo, "release")
	signature := s.hub.key.Sign(signed.Digest)
	s.hub.publish(signed)
	s.hub.Put(path.Base(repo), signature.Tag, signature.Body(), signature.Blobs)

	s.heal()
	s.requireGuestPulls(signed, "a signed mirrored image is refused")
	return true
}

// fillQuotaByPulls lets the guest pull more than a quota allows. A push under the same quota must still work.
func fillQuotaByPulls(s *simulation) bool {
	s.heal()
	via := s.anyNode()

	for range 3 {
		junk := harness.NewImage(s.newName("ruled/quota/mirror/lib"), "latest", quota/2)
		s.hub.publish(junk)
		s.notef("pull %s via %s: %s", nameOf(junk), via, outcome(via.registry.As(s.guest.credentials).Pull(junk)))
	}

	// Pushing the same image every time keeps the pushes themselves within the quota.
	if !exists(s.hub.neighbor) {
		s.hub.neighbor = harness.NewImage("ruled/quota/app", "latest", quota/3)
	}
	s.require(retryTimeout, "pulls have used up the quota", func() error { return via.registry.Push(s.hub.neighbor) })
	return true
}

// moveTagUnderRateLimit moves a cached tag while the hub answers only HEAD requests, as Docker Hub does at its limit.
func moveTagUnderRateLimit(s *simulation) bool {
	old := s.cacheWithoutFaults("ruled/plain", "latest")
	current := newImage(old.Repo, old.Tag)

	s.hub.Fail(upstream.Only(upstream.Status(http.StatusTooManyRequests), http.MethodGet, "/manifests/"))
	s.hub.publish(current)
	s.sleep(2 * freshness)
	s.requireGuestPulls(old, "the last complete image isn't served under a rate limit")

	s.hub.Fail(nil)
	s.requireGuestPulls(current, "a tag doesn't follow its upstream after a rate limit")
	return true
}

// outliveUpstream syncs an image without a pull. The image must stay available after its tag has become stale, however
// the upstream fails. A repository that the allow list leaves out must never be served.
func outliveUpstream(s *simulation) bool {
	name, library := s.newName("synced"), s.newName("lib")
	img, excluded := s.anyImage(name+"/"+library, "latest"), newImage(s.newName(name+"/lib"), "latest")
	s.hub.publish(img)
	s.hub.publish(excluded)

	mustCall(s, client.AddUpstream, client.UpstreamRequest{Name: name + ".example", Settings: client.UpstreamSettings{
		"url": s.hub.url, "as": name, "fresh": freshness.String(), "allow": library, "ahead": library,
	}})
	s.await(retryTimeout, "a sync doesn't copy an image", func() bool {
		_, err := s.leader().State().ResolveTag(oci.Repo(img.Repo), oci.Tag(img.Tag))
		return err == nil && len(holders(img, s.nodes)) >= minWriteQuorum
	})
	s.wantRequestRefused("the allow list excludes it", s.anyNode().registry, http.MethodGet, tagPath(excluded), nil)

	faults := shuffled(s, []upstream.Fault{
		upstream.Silence,
		upstream.Status(http.StatusServiceUnavailable),
		upstream.Status(http.StatusTooManyRequests),
		upstream.Status(http.StatusUnauthorized),
		upstream.Status(http.StatusNotFound),
	})
	defer s.hub.Fail(nil)

	// Use a different node for each fault, because a node backs off after its first upstream error.
	for i, x := range s.nodes {
		s.hub.Fail(faults[i])
		s.sleep(2 * freshness)
		s.must("pull a mirrored tag while its upstream fails", errorOf(get(x.patient, tagPath(img))))
		s.must("pull a mirrored image while its upstream fails", x.patient.PullDigests(img))
	}
	return true
}
