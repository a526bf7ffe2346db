package simulation

import (
	"errors"
	"net/http"
	"path"
	"slices"
	"time"

	"pier/api/client"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

// evictionTime is long enough for every node to check its free space and the upstreams' limits.
const evictionTime = 11 * time.Second

// hub is the registry behind all upstreams. Pier caches it without a limit as hub/, and with a limit that no image fits
// into as tiny/. The upstreams under ruled/ have policies.
type hub struct {
	upstream.Registry
	url           string
	cached        []image // Pier may evict these only if the whole cluster is out of space
	irreplaceable []image // the hub has deleted these or never had them, so Pier must never evict them

	accounts upstream.Accounts // guards the hub's second address, for which Pier has credentials
	withheld []withheldImage
	key      cosign.Key // signs the hub's images
	neighbor image      // a pushed image that shares a quota with mirrored ones
}

// publish puts an image into the hub, under the last component of its repository's name.
func (h *hub) publish(img image) {
	for _, manifest := range img.Platforms {
		h.Put(path.Base(img.Repo), "", manifest, nil)
	}
	h.Put(path.Base(img.Repo), img.Tag, img.Manifest, img.Blobs)
}

func (h *hub) promised() []image { return slices.Concat(h.cached, h.irreplaceable) }

func (s *simulation) addUpstreams() {
	s.hub = &hub{}
	url := s.serve("hub", s.hub)
	s.hub.url = url

	requests := []client.UpstreamRequest{
		{Name: "hub.example", Settings: client.UpstreamSettings{"url": url, "as": "hub"}},
		{Name: "tiny.example", Settings: client.UpstreamSettings{"url": url, "as": "tiny", "limit": "2KiB"}},
	}
	for _, request := range requests {
		s.cluster.Must(call(s, s.nodes[0], client.AddUpstream, request))
	}

	s.addMirrorRules(url)
}

// cache publishes an image at the hub, and pulls it through the cluster. Unlike a plain pull, it waits for the
// replicas.
func (s *simulation) cache(img image) error {
	s.hub.publish(img)

	via := s.anyNode()
	err := via.registry.Pull(img)
	s.notef("pull %s via %s: %s", nameOf(img), via, outcome(err))
	if err != nil {
		return err
	}

	return s.retry(time.Second, func() error { return s.checkCacheReplicas(img) })
}

func (s *simulation) checkCacheReplicas(img image) error {
	if len(holders(img, s.nodes)) < minWriteQuorum {
		return errors.New("the image has too few replicas")
	}
	return nil
}

// pullThrough adds an image to the pull-through cache.
func pullThrough(s *simulation) bool {
	img := s.anyImage(s.newName("hub/lib"), "latest")
	if s.cache(img) != nil {
		return false
	}

	s.hub.cached = append(s.hub.cached, img)
	s.allowEvictionIfOutOfSpace()
	return true
}

// cacheRebuilds pulls two builds of one platform like a kubelet, which ignores attestations. Docker needs those too, so
// they must be available during an outage of the hub.
func cacheRebuilds(s *simulation) bool {
	s.heal()
	platform := newImage(s.newName("hub/lib"), "")

	for _, tag := range []string{"1", "2"} {
		build, _ := harness.NewAttestedImage(tag, s.oneIn(2), platform)
		s.hub.publish(build)

		index := image{Repo: build.Repo, Tag: tag, Manifest: build.Manifest, Digest: build.Digest}
		s.notef("pull %s without its attestation", nameOf(build))
		s.require(retryTimeout, "a platform is cached without its attestation", func() error {
			if err := errors.Join(s.anyNode().registry.Pull(index), s.anyNode().registry.PullDigests(platform)); err != nil {
				return err
			}
			return s.checkCacheReplicas(build)
		})
		s.hub.cached = append(s.hub.cached, build)
	}

	s.sleep(time.Second) // A blob that the cluster already had may not be linked yet.
	s.checkCachedImages()
	return true
}

// allowEvictionIfOutOfSpace stops expecting the cached images if the nodes with free space may form no write quorum.
// One full disk is never enough for that, unless the cluster has shrunk.
func (s *simulation) allowEvictionIfOutOfSpace() {
	full := filter(s.nodes, func(x *node) bool { return x.stores() && x.full })
	unusable := filter(s.nodes, func(x *node) bool { return x.stores() && (x.full || x.departed) })
	if len(full) > 0 && len(unusable) > 1 {
		s.hub.cached = nil
	}
}

// deleteAtUpstream deletes a cached image at the hub.
func deleteAtUpstream(s *simulation) bool {
	if len(s.hub.cached) == 0 {
		return false
	}
	img := s.hub.cached[0]
	s.hub.cached = s.hub.cached[1:]
	s.hub.irreplaceable = append(s.hub.irreplaceable, img)

	s.notef("the hub deletes %s", nameOf(img))
	s.hub.Delete(path.Base(img.Repo), img.Digest.String())
	for d := range img.Blobs {
		s.hub.Delete(path.Base(img.Repo), d.String())
	}
	return true
}

// failUpstream makes the hub fail or limit its rate until the cluster is healed.
func failUpstream(s *simulation) bool {
	status := pick(s, []int{http.StatusServiceUnavailable, http.StatusTooManyRequests})
	s.notef("the hub answers all requests with %d", status)
	s.hub.Fail(upstream.Status(status))
	return true
}

// evictAtLimit lets Pier evict a cached image. A pushed image with the same layers must keep them, and Pier must not
// turn the evicted image into an ordinary one that can't be pulled.
func evictAtLimit(s *simulation) bool {
	pushed := newImage(s.repo, "dev")
	evicted := inRepo(s.newName("tiny/lib"), pushed)
	if s.cache(evicted) != nil {
		return false
	}
	if s.oneIn(2) {
		_ = s.push(s.anyNode(), pushed)
	}
	s.sleep(evictionTime)

	renamed := inRepo(s.newName("team/lib"), evicted)
	acknowledge := s.tags.begin(renamed)
	request := client.RepositoryRequest{Repository: evicted.Repo, To: renamed.Repo}
	if call(s, s.anyNode(), client.RenameRepository, request) == nil {
		acknowledge()
	}
	return true
}

// fillCacheBeforeOutage fills one disk, preferably that of a cache node. The cached images must survive that, and the
// upstream outage that follows.
func fillCacheBeforeOutage(s *simulation) bool {
	s.heal()
	pullThrough(s)

	s.exhaustDisk(s.remoteNode())
	s.sleep(evictionTime)
	s.checkCachedImages()
	return true
}

// checkCachedImages checks that the cached images can be pulled by tag and by digest while the hub is down.
func (s *simulation) checkCachedImages() {
	failUpstream(s)
	defer s.hub.Fail(nil)

	for _, img := range s.hub.promised() {
		s.require(retryTimeout, "a cached tag is lost", func() error {
			_, _, err := s.anyNode().registry.Want(http.StatusOK, http.MethodGet, "/v2/"+img.Repo+"/manifests/"+img.Tag, nil)
			return err
		})
	}
	s.requirePulls(s.hub.promised(), "during an upstream outage")
}
