package simulation

import (
	"context"
	"slices"
	"time"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/repair"
)

// lateRejoin is longer than Pier waits before it gives up on a blob that no member has.
const lateRejoin = 70 * time.Second

func ignoreProgress(_, _ int64) {}

// backUpAndRestore takes a backup without healing the cluster first. If Pier reports the backup as complete, it must
// pass verification, and restoring it must bring back the whole cluster.
func backUpAndRestore(s *simulation) bool {
	target, err := backup.Open(s.t.TempDir(), backup.Options{})
	s.cluster.Must(err)

	ctx, cancel := context.WithTimeout(s.t.Context(), 2*requestTimeout)
	defer cancel()

	via := s.anyNode()
	point, err := target.Run(ctx, via.Control(), ignoreProgress)
	s.notef("back up via %s: %s", via, outcome(err))
	if err != nil {
		return false
	}

	if len(point.Missing) > 0 {
		s.notef("the backup says that it lacks %d blobs", len(point.Missing))
		return false
	}

	s.verifyBackups(target)
	if s.oneIn(2) {
		return true
	}

	s.destroy(s.nodes...)
	s.receiver.reset()

	founder := pick(s, filter(s.nodes, (*node).mayLead))
	s.notef("the backup is restored on %s", founder)
	s.cluster.Must(repair.Restore(founder.Dir, "", func(state string, blobs backup.Paths) error {
		_, err := target.Restore(s.t.Context(), point, state, blobs, ignoreProgress)
		return err
	}))

	s.boot(founder)
	s.heal()
	s.recordCoverage(clusterRestored)
	s.cluster.Must(call(s, founder, client.ResumeWebhook, client.WebhookName{Name: webhookName}))
	return true
}

// recoverFromLostMajority destroys as many nodes as it can without losing a blob. One survivor is recovered, and the
// others rejoin it, possibly much later. No image may be lost.
func recoverFromLostMajority(s *simulation) bool {
	s.heal()
	deleteAtUpstream(s)

	founder := s.leader() // the manual says to recover the survivor with the newest state
	s.crash(s.nodes...)

	for _, x := range shuffled(s, without(s.nodes, founder)) {
		if !s.hasLastReplica(x) {
			s.destroy(x)
			continue
		}
		s.notef("%s is reset to rejoin", x)
		s.cluster.Must(repair.Rejoin(x.Dir))
	}

	s.notef("%s is recovered", founder)
	_, err := repair.Recover(founder.Dir, repair.Accept{})
	s.cluster.Must(err)

	s.boot(founder)
	if s.bucket != nil {
		s.resumeBucket(founder)
	}
	if s.oneIn(2) {
		s.sleep(lateRejoin)
	}
	s.heal()
	return true
}

// hasLastReplica reports whether a node holds a blob that no other node holds.
func (s *simulation) hasLastReplica(x *node) bool {
	for d := range x.Files() {
		elsewhere := slices.ContainsFunc(without(s.nodes, x), func(other *node) bool { return other.Holds(d) })
		if x.Holds(d) && !elsewhere {
			return true
		}
	}
	return false
}
