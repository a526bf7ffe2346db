package registries

import (
	"fmt"
	"testing"
	"time"

	"pier/blobsync/store"
	"pier/cmd/pier/config"
	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// The nodes of startInZones are low on space when fewer than lowSpace bytes are free.
const (
	diskSize    = 40 << 20
	diskReserve = diskSize / 4 // the smallest reserve that a disk of this size can have
	lowSpace    = diskReserve + store.UploadSpace + diskSize/100
)

// startInZones starts a cluster of nodes with small disks. Each letter of zones adds one node in the zone of that name,
// and each "-" adds a cache node.
func startInZones(t *testing.T, zones string, replicas int) *site {
	indexes := make(map[string]int)
	configure := func(x *harness.Node, cfg *config.Config) {
		if _, known := indexes[x.Name]; !known {
			indexes[x.Name] = len(indexes)
		}

		useCheapRaftTimeout(x, cfg)
		x.Disk.Resize(diskSize)
		cfg.DiskReserve = config.Reserve{Bytes: diskReserve}
		cfg.Replicas = replicas

		zone := zones[indexes[x.Name]]
		if zone == '-' {
			cfg.Capacity = config.Capacity{Explicit: true}
		} else {
			cfg.Zone = string(zone)
		}
	}
	return withHub(harness.StartConfigured(t, len(zones), configure), nil)
}

// cacheImages pulls n new images with one layer of the given size, and waits for their replicas.
func (s *site) cacheImages(n, size int) []harness.Image {
	s.T.Helper()

	var cached []harness.Image
	for i := range n {
		img := s.publish(fmt.Sprint("base", i), "1", size)
		s.Must(s.Nodes[0].Pull(img))
		cached = append(cached, img)
		time.Sleep(time.Second)
	}
	return cached
}

// fillDisks leaves only the given number of free bytes on the nodes with the given indexes.
func (s *site) fillDisks(free int64, nodes ...int) {
	for _, i := range nodes {
		s.Nodes[i].Disk.Fill(free)
	}
}

func TestFullDiskKeepsTheCacheOfOtherNodes(t *testing.T) {
	tier.Full(t)

	for name, test := range map[string]struct {
		zones    string
		replicas int
		fault    func(*site)
	}{
		"cache node":      {"abc-", 3, func(s *site) { s.fillDisks(0, 3) }},
		"nearly full":     {"abc", 0, func(s *site) { s.fillDisks(lowSpace-1000, 1) }},
		"leader":          {"abc", 0, func(s *site) { s.Leader().Disk.Fill(0) }},
		"inodes":          {"abc", 0, func(s *site) { s.Nodes[1].Disk.ExhaustInodes() }},
		"small zone":      {"aaabb", 3, func(s *site) { s.fillDisks(0, 3, 4) }},
		"futile eviction": {"abc", 0, func(s *site) { s.fillDisks(0, 1, 2) }},
		"futile eviction during an outage": {"abc", 0, func(s *site) {
			s.Nodes[2].Stop()
			s.fillDisks(0, 0, 1)
		}},
		"unreachable node": {"abc", 0, func(s *site) {
			s.Nodes[2].Stop()
			s.fillDisks(lowSpace-1000, 1)
		}},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := startInZones(t, test.zones, test.replicas)
			cached := s.cacheImages(4, 10_000)

			test.fault(s)
			time.Sleep(time.Minute)

			s.hub.Fail(upstream.Status(502))
			for _, img := range cached {
				s.Must(s.Nodes[0].PullDigests(img))
			}
		})
	}
}

func TestClusterEvictsCachedImagesWhenOutOfSpace(t *testing.T) {
	for name, test := range map[string]struct {
		zones string
		fault func(*site)
	}{
		"single node":          {"a", func(s *site) { s.fillDisks(lowSpace-1000, 0) }},
		"all but a cache node": {"abc-", func(s *site) { s.fillDisks(lowSpace-1000, 0, 1, 2) }},
		"no write quorum":      {"abc", func(s *site) { s.fillDisks(lowSpace-1000, 1, 2) }},
		"all that answer": {"abc", func(s *site) {
			s.Nodes[2].Stop()
			s.fillDisks(lowSpace-1000, 0, 1)
		}},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			if name != "single node" {
				tier.Full(t)
			}

			s := startInZones(t, test.zones, 0)
			cached := s.cacheImages(5, 1<<20)

			test.fault(s)
			time.Sleep(time.Minute)

			kept := 0
			for _, img := range cached {
				if s.hasWholeImage(img) {
					kept++
				}
			}
			if kept == 0 || kept == len(cached) {
				t.Errorf("the cluster kept %d of %d images, want it to evict only some", kept, len(cached))
			}
			s.Must(s.Nodes[0].Pull(s.publish("new", "1", 1<<20)))
		})
	}
}

func TestFullNodeDelegatesDownloads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startInZones(t, "abc-", 3)
		leader, cache := s.Leader(), s.Nodes[3]
		leader.Disk.Fill(0)
		cache.Disk.Fill(0)

		// Pull from 16 repositories, so that the leader is almost certainly responsible for downloading some of them.
		for i := range 16 {
			img := s.publish(fmt.Sprint("app", i), "1", 300_000)
			through := []*harness.Node{leader, cache}[i%2]
			s.Must(through.Pull(img))
		}

		synced := s.publish("synced", "1", 300_000)
		s.setUpstream(func(u *mirror.Upstream) { u.Ahead = []string{"synced"} })
		s.Eventually("the full leader has synced the image", func() bool { return s.status().Sync.Last.Changed == 1 })

		s.hub.Fail(upstream.Status(502))
		s.Must(cache.PullDigests(synced))
	})
}

func TestPullsLeaveDiskSpaceForPushes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startInZones(t, "a", 0)
		s.fillDisks(lowSpace+4<<20, 0)

		// The upstream deletes each image after its pull, so that none can be evicted.
		for i := range 16 {
			junk := s.publish("junk", fmt.Sprint(i), 1<<20)
			_ = s.Nodes[0].Pull(junk)
			s.hub.Delete("junk", junk.Digest.String())
			time.Sleep(2 * time.Second)
		}

		s.Must(s.Nodes[0].Push(harness.NewImage("team/app", "1", 100_000)))
	})
}
