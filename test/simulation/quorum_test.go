package simulation

import (
	"net/http"
	"sync"
	"time"

	"pier/api/client"
	"pier/internal/model"
)

const (
	// noticeTime is long enough for an election, and for the nodes to measure their disks.
	noticeTime = 6 * time.Second
	// truncationTime is the longest time for which Raft puts off truncating its log.
	truncationTime = time.Minute
)

func (s *simulation) toleratesFailure() bool { return s.status(s.anyNode()).CanFail > 0 }

func (s *simulation) isolate(x *node) { s.cutLinksBetween([]*node{x}, without(s.nodes, x)) }

// requirePushVia pushes an image through one node, and retries if necessary.
func (s *simulation) requirePushVia(via *node, img image) {
	s.require(retryTimeout, "pushes fail although a majority works", func() error { return s.push(via, img) })
}

// changeLeaderDuringPush replaces the leader while a client pushes through another node. No request may fail, and the
// tag must move exactly once for each push.
func changeLeaderDuringPush(s *simulation) bool {
	if !s.toleratesFailure() {
		return false
	}

	const pushes = 4
	leader, via := s.leader(), pick(s, filter(without(s.nodes, s.leader()), (*node).stores))
	repo := s.newName("team/steady")

	var pusher sync.WaitGroup
	pusher.Go(func() {
		for range pushes {
			if err := s.pushWith(via, newImage(repo, "latest"), via.patient.Push); err != nil {
				s.failf("a push failed during a change of leader, want success: %v", err)
			}
		}
	})

	s.sleep(s.duration(50 * time.Millisecond))
	switch s.random.IntN(4) {
	case 0:
		transferLeadership(s)
	case 1:
		s.stop(leader)
	default:
		s.crash(leader)
	}
	pusher.Wait()

	moves, err := query(via, client.TagHistory, client.TagRequest{Repository: repo, Tag: "latest"})
	if err == nil && len(moves) != pushes {
		s.failf("%d pushes have left the history %+v, want one entry for each push", pushes, moves)
	}
	return true
}

// isolateNode cuts a node off while a tag moves and access is revoked. The node must serve nothing that is outdated,
// admit that it isn't ready, and serve what it has once its operator says so.
func isolateNode(s *simulation) bool {
	if !s.toleratesFailure() {
		return false
	}

	x := pick(s, []*node{s.leader(), s.anyStorageNode()})
	old := newImage(s.newName("team/island"), "latest")
	s.requirePushVia(x, old)
	s.must("pull", x.patient.Pull(old))

	other := pick(s, without(s.nodes, x))
	s.prepareRevocations(x)
	s.isolate(x)
	s.must("pull by digest while the lease lasts", x.patient.PullDigests(old))

	// The order decides whether the node still has its lease when the tag has moved, or when the revocation begins.
	if s.oneIn(2) {
		s.revokeUnseenBy(x, other)
	}
	s.requirePushVia(other, newImage(old.Repo, old.Tag))
	_ = s.pull(x, nameOf(old))
	s.revokeUnseenBy(x, other)

	if s.oneIn(2) {
		s.stop(x)
		s.boot(x)
	}
	s.sleep(model.LeaseTime)

	s.wantRequestRefused("the node has no lease", x.registry, http.MethodGet, digestPath(old), nil)
	s.wantRequestRefused("the node has no lease", x.registry, http.MethodGet, "/readyz", nil)
	s.serveStaleBriefly(x, old)

	if status := s.status(x); status.Healthy || status.Quorum || status.TakesPushes {
		s.failf("%s is cut off, but reports %+v, want it unhealthy, without a quorum and refusing pushes", x, status)
	}
	if s.status(other).Healthy {
		s.failf("%s reported a healthy cluster although %s is cut off", other, x)
	}
	if x.Cluster().Role() != "nonvoter" {
		s.wantRequestRefused("the node is cut off", x.registry, http.MethodGet, "/readyz?for=push", nil)
	}

	page, err := query(other, client.ReadAudit, client.AuditRequest{Limit: 1})
	if err == nil && len(page.Unreachable) == 0 {
		s.failf("the audit log reported no unreachable node although %s is cut off", x)
	}
	return true
}

// serveStaleBriefly checks that the operator can make a node without a quorum serve an image that it has.
func (s *simulation) serveStaleBriefly(x *node, img image) {
	s.must("let a node serve a stale state", errorOf(query(x, client.ServeStale, client.ServeStaleRequest{})))

	s.must("pass the readiness probe without a quorum", errorOf(get(x.registry, "/readyz")))
	s.must("pull by digest without a quorum", x.patient.PullDigests(img))
	s.must("pull by tag without a quorum", errorOf(get(x.registry, tagPath(img))))

	s.must("stop serving a stale state", errorOf(query(x, client.ServeStale, client.ServeStaleRequest{End: true})))
}

// voteWithOutdatedDisk sets a tag on a bare majority, crashes all nodes, and gives one node of that majority an old or
// empty disk. That node must not help the voters that missed the change to elect a leader.
func voteWithOutdatedDisk(s *simulation) bool {
	voters := shuffled(s, s.voters())
	minority := (len(voters) - 1) / 2

	// A tag can be set only while a running node has each of the image's layers.
	if minority == 0 || minority >= s.wantedReplicas() {
		return false
	}
	forgetful, behind := voters[0], voters[1:1+minority]

	// The image is pushed in advance, because setting a tag needs only one replica.
	img := s.mustPush(newImage(s.newName("team/forgotten"), "draft"))
	s.heal()
	s.stop(forgetful)
	oldDisk := forgetful.SaveDisk()
	s.heal()
	s.sleep(time.Second) // The node records its progress soon after its start.

	s.crash(behind...)
	img.Tag = "final"
	s.require(retryTimeout, "a majority can't set a tag", func() error { return s.setTag(img) })
	s.crash(s.nodes...)

	switch {
	case s.oneIn(3):
		s.notef("%s gets old copies of its databases", forgetful)
		forgetful.RestoreDatabases(oldDisk)
	case s.oneIn(5):
		s.destroy(forgetful)
	default:
		s.destroy(forgetful)
		s.notef("%s gets an old copy of its disk", forgetful)
		forgetful.RestoreDisk(oldDisk)
	}

	s.boot(voters[:1+minority]...)
	s.sleep(noticeTime)
	_ = s.pull(behind[0], nameOf(img))

	s.heal()
	return true
}

// fallBehindLog keeps a node away until the entries that it has missed are gone from the log. The snapshot that it then
// installs must bring it the new tags, blobs and permissions.
func fallBehindLog(s *simulation) bool {
	if !s.truncatesLog || !s.toleratesFailure() {
		return false
	}

	x, via := s.anyFollower(), s.leader()
	name := s.newName("temp")
	revoked := x.registry.As(s.addRobot(name, client.Grant{Right: "pull", Pattern: "base"}))
	s.must("pull with a new robot", errorOf(get(revoked, "/v2/base/manifests/0")))

	installs := x.State().Installs()
	s.isolate(x)
	if s.oneIn(3) {
		s.crash(x)
		installs = 0
	}

	// Wait until the leader's connection to the isolated node times out. Otherwise the simulated network would deliver the
	// missed log entries when the partition ends.
	s.skipHours(1)
	s.sleep(2 * noticeTime)

	img := s.nextImage()
	s.requirePushVia(via, img)
	s.must("remove a robot", call(s, via, client.RemovePrincipal, client.RemovalRequest{Name: name}))
	s.skipHours(2 * shortLog)
	s.sleep(truncationTime)

	s.heal()
	if x.State().Installs() > installs {
		s.recordCoverage(snapshotInstalled)
	}

	s.require(retryTimeout, "a pull fails after a snapshot", func() error { return s.pull(x, nameOf(img)) })
	s.checkReplicas(img, s.nodes, s.wantedReplicas(), "after a snapshot")
	s.wantRequestRefused("the robot was removed", revoked, http.MethodGet, "/v2/base/manifests/0", nil)
	return true
}
