package simulation

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// bug is a mistake that the simulation must find. `make planted-bugs` compiles each one into Pier in turn, without
// changing any file.
type bug struct {
	name  string
	edits []edit
}

// edit replaces a piece of code that occurs exactly once in a file.
type edit struct{ file, correct, wrong string }

var bugs = []bug{
	{"push-does-not-wait-for-replicas", []edit{
		{"images/manifests_push.go", "m.sync.Ensure(copying, blobs)", "m.sync.Ensure(copying, nil)"},
	}},
	{"export-trusts-an-outdated-node", []edit{
		{"api/client/strict.go", "strict.isStrict = true", ""},
	}},
	{"abandoned-request-is-proposed", []edit{
		{"cluster/propose_late.go", "if !late.HasChecks(ctx) {", "if true {"},
	}},
	{"client-is-not-pinged-after-a-gap", []edit{
		{"api/abandoned.go", "afterGap && c.conn != nil", "afterGap && false"},
	}},
	{"leader-accepts-a-late-command", []edit{
		{"cluster/propose_late.go", "n.raft.HasOldEntryAfter(seen, LateWindow)", "seen > 1<<62"},
	}},
	{"push-waits-for-a-sick-holder", []edit{
		{"blobsync/ensure_hedging.go", "id := a.substituteFor(b, late(b))", `id := model.NodeID("")`},
	}},
	{"leader-ignores-broken-links", []edit{
		{"cluster/leader_handover.go", "case c.cutOff(id) < c.cutOff(c.leader):", "case false:"},
	}},
	{"stalled-leader-stays", []edit{
		{"cluster/leader_handover.go", "h.replaceStalledLeader(ctx)", ""},
	}},
	{"detour-hides-the-broken-link", []edit{
		{"cluster/peer_probes.go", "link.Silent = true", ""},
	}},
	{"upload-does-not-wait-for-a-second-copy", []edit{
		{"blobsync/second_copy.go", "layout.Quorum() == 1", "true"},
	}},
	{"blocked-voter-counts-as-alive", []edit{
		{"cluster/health/voters.go", "2*silent > others", "2*silent > others && false"},
	}},
	{"repeated-upload-trusts-the-object", []edit{
		{"fsm/blobs.go", "c.doubtObject(h)", ""},
	}},
	{"release-trusts-an-old-state", []edit{
		{"blobsync/bucket.go", "s.index.Current(ctx) != nil", "ctx.Err() != nil"},
	}},
	{"unknown-notice-is-ignored", []edit{
		{"images/bucket/health.go", "s.unknownAmong(ctx, names)", "s.unknownAmong(ctx, nil)"},
	}},
	{"proxy-speaks-for-the-store", []edit{
		{"internal/s3/errors.go", "if !isFromStore(start) {", "if false {"},
	}},
	{"only-the-marker-proves-ownership", []edit{
		{"images/bucket/ownership.go", `if id == "" {`, "if true {"},
	}},
	{"snapshot-omits-waiting-blobs", []edit{
		{"fsm/bucket_objects.go", "return blob, true, err", "return blob, false, err"},
	}},
	{"link-count-is-ignored", []edit{
		{"fsm/blobs.go", "if blob.Links > 0 {", "if false {"},
	}},
	{"replica-is-released-without-asking", []edit{
		{"blobsync/release.go", "return isNeeded(layout, self, b.Digest, replicas[b.Digest])", "return false"},
	}},
	{"tag-is-read-without-read-index", []edit{
		{"images/manifests.go", "m.log.WaitForTags(ctx, caller, ref.Repo, ref.Tag)", "error(nil), error(nil)"},
	}},
	{"cut-off-node-serves-its-tags", []edit{
		{"images/propose/reads.go", "case caller.IsOperator || g.log.ServesStale():", "case true:"},
	}},
	{"node-serves-without-a-lease", []edit{
		{"api/lease.go", "if info.Operator() || needsNoLease(r) {", "if true {"},
	}},
	{"revocation-does-not-wait", []edit{
		{"cluster/lease_revocation.go", "if !time.Now().Before(end) {", "if true {"},
	}},
	{"status-trusts-the-placement", []edit{
		{"cluster/status.go", "status.Census = m.replicas.Census(", "_ = m.replicas.Census("},
	}},
	{"stop-is-approved-although-pushes-fail", []edit{
		{"cluster/membership_ok_to_stop.go", "pushes: status.CheckPushesWithout(d)", "pushes: nil"},
	}},
	{"one-full-disk-evicts-everywhere", []edit{
		{"images/mirror/evict.go", "extent := e.m.measureShortage(ctx, size)", "extent := totalShortage"},
		{"images/mirror/evict.go", "onThisDisk: true", "onThisDisk: false"},
	}},
	{"immutable-tag-follows-its-upstream", []edit{
		{
			"images/mirror/tag_rules.go",
			"return verdict{}, fsm.ErrTagImmutable",
			"_ = fsm.ErrTagImmutable; return verdict{image: latest}, nil",
		},
		{"images/mirror/update.go", "return layers.err", "return nil"},
	}},
	{"deletion-ends-the-delay", []edit{
		{"images/mirror/delay.go", `isNewTag := last == "" && !isPending`, `isNewTag := move.from == ""; _ = isPending`},
	}},
	{"replacement-is-recognized-only-by-its-id", []edit{
		{"cluster/health/voters_replacement.go", "m.ID == id || m.Address == old.LastAddress", "m.ID == id"},
	}},
	{"flags-override-the-settings", []edit{
		{"cluster/replication_settings.go", "return settings\n", "return settings.With(n.cfg.ReplicationFlags)\n"},
	}},
	{"drained-node-counts-as-running", []edit{
		{"cluster/health/departure.go", "bool { return n.Draining }", "bool { return false }"},
	}},
	{"restart-probe-does-not-wait-for-the-vote", []edit{
		{"cluster/status_self.go", "if n.hasPredecessor() {", "if true { return nil } else {"},
		// A node with an empty disk also waits for its silent predecessor in these two ways, which would hide the bug.
		{"cmd/pier/node/catch_up.go", "status.CheckReplicated()", "status.CheckCopied()"},
		{"cmd/pier/node/catch_up.go", "status.CheckSilentMembers()", "nil"},
	}},
	{"retention-ignores-its-scope", []edit{
		{"images/retention/retention.go", "isSelected := rule.", "isSelected := true || rule."},
	}},
	{"build-caches-displace-images", []edit{
		{"images/inspect/categories.go", "return oci.TypeBuildCacheConfig", `return ""`},
	}},
	{"restored-tag-is-deleted-again", []edit{
		{"images/retention/tag.go", "return t.isRestored &&", "return false &&"},
	}},
	{"owner-overrides-the-administrators", []edit{
		{"fsm/legacy_policies.go", "if specific.Namespace == policy.Namespace {", "if true {"},
		{"fsm/policies_queries.go", "if draft.IsFinalized || storedLevel(tx) >= levelLeases {", "if false {"},
	}},
	{"narrower-policy-replaces-protections", []edit{
		{"fsm/policies_queries.go", "if draft.IsFinalized || storedLevel(tx) >= levelLeases {", "if false {"},
	}},
	{"change-is-proposed-without-its-record", []edit{
		{"images/propose/audited_log.go", "fsm.Audited{Record: record, Command: cmd}", "cmd"},
	}},
	{"undo-trusts-an-outdated-trash", []edit{
		{"api/admin/tags_restore.go", "propose.Latest)", "propose.LatestOrStale)"},
	}},
	{"report-ends-the-mirroring", []edit{
		{"fsm/manifests_attachments.go", "rec.Upstream = upstream", `rec.Upstream = ""`},
	}},
	{"last-replica-is-not-verified", []edit{
		{"blobsync/release.go", "s.unneeded(ctx, blobs, true)", "s.unneeded(ctx, blobs, false)"},
	}},
	{"undo-ends-an-hour-early", []edit{
		{"fsm/trash.go", "cmp.Or(p.Undo, defaultUndo) + 1", "cmp.Or(p.Undo, defaultUndo)"},
	}},
	{"sweep-ignores-a-backup", []edit{
		{"fsm/gc.go", "if !backupRunning {", "if true {"},
	}},
	{"hidden-file-is-not-put-back", []edit{
		{"blobsync/garbage_collection.go", "return !c.isGarbage(d)", "return false"},
	}},
	{"garbage-is-removed-without-a-quorum", []edit{
		{"blobsync/garbage_collection.go", "Current(ctx); stateErr != nil", "Current(ctx); stateErr != nil && false"},
	}},
	{"found-blob-keeps-its-old-lease", []edit{
		{"images/gc_leases.go", "!expiresSoon || !caller.Permissions.MayPush(use.Repo)", "!expiresSoon || use.Blob"},
	}},
	{"pull-does-not-extend-the-rule", []edit{
		{"fsm/gc_untagged.go", "return max(rec.Hour, pullHour(lastPull))", "return rec.Hour"},
	}},
	{"shortened-rule-misses-dormant-images", []edit{
		{"fsm/gc_untagged_queries.go", "return end - min(end, policy.keepUntagged())", "return end - end"},
	}},
	{"platform-outlives-its-index", []edit{
		{"fsm/gc_untagged.go", "!found || rec.Cause == Replaced {", "!found || rec.Cause != 0 {"},
	}},
	{"running-image-expires", []edit{
		{"images/in_use.go", "uses = append(uses, expiring...)", "uses = append(uses, expiring[:0]...)"},
	}},
	{"one-zone-is-enough", []edit{
		{"blobsync/placement/quorum.go", "votersOutside > votersInside", "false"},
		{"blobsync/placement/quorum.go", "if l.hasThreeZones() {", "if false {"},
	}},
	{"old-databases-vote", []edit{
		{"cluster/disk_log_check.go", "case n.isRolledBack(*id):", "case false:"},
	}},
	{"pusher-is-promised-a-deleted-image", []edit{
		{"images/manifests_confirm.go", "if fate == fsm.FateRemoved {", "if false {"},
	}},
	{"refused-upload-keeps-its-space", []edit{
		{"images/blobs_room.go", "if u.Size() > negligibleUpload {", "if false {"},
	}},
	{"write-quorum-is-at-most-two", []edit{
		{"blobsync/placement/quorum.go", "len(replicas) >= l.Quorum()", "len(replicas) >= min(2, l.Quorum())"},
	}},
	{"outdated-disk-votes-at-once", []edit{
		{"cluster/disk_outdated.go", "if own.outdated() {", "if false {"},
	}},
	{"hung-leader-stays", []edit{
		{"cluster/leader_handover.go", "2*faster > len(c.voters)", "false"},
	}},
	{"owner-overrides-immutable-tags", []edit{
		{"api/access/httpguard/policies.go", "return isOwnTeam ||", "return true || isOwnTeam ||"},
	}},
	{"gate-ignores-findings", []edit{
		{"images/scan_gate.go", "len(refusal.Findings) > 0", "false"},
	}},
	{"rescan-announces-nothing", []edit{
		{"images/scan_findings.go", "if comparison == nil {", "if comparison == nil || !comparison.IsFirst {"},
	}},
	{"cleanup-collects-the-build-of-a-release", []edit{
		{"images/builds_keep.go", "(ctx, build, outlastsBuild)", "(ctx, fsm.Leased{}, outlastsBuild)"},
	}},
	{"pull-by-digest-needs-no-signature", []edit{
		{"images/gate.go", `content.Manifest == ""`, `content.Tag == ""`},
	}},
	{"backup-hides-a-missing-layer", []edit{
		{"api/backup/contents.go", "if needed {", "if needed && false {"},
	}},
	{"sweep-ignores-trashed-parents", []edit{
		{
			"fsm/gc.go",
			"return isNeeded(tx, it.repo, hash(it.name))",
			"return hasParent(tx, it.repo, hash(it.name))",
		},
	}},
	{"shared-blob-link-count-off-by-one", []edit{
		{"fsm/blobs.go", "if blob.Links > 0 {", "if blob.Links > 1 {"},
	}},
	{"webhook-interrupted-backoff-skips-event", []edit{
		{
			"images/webhook/sender.go",
			"if err := wait.Sleep(ctx, delay); err != nil {\n\t\t\treturn false",
			"if err := wait.Sleep(ctx, delay); err != nil {\n\t\t\treturn true",
		},
	}},
	{"retag-skips-signed-tags-rule", []edit{
		{
			"images/gate_tags.go",
			"	if rules == nil {",
			"	if _, isRetag := cmd.(fsm.RestoreManifest); rules == nil || isRetag {",
		},
	}},
	{"ensure-counts-replicas-not-zones", []edit{
		{"blobsync/ensure.go", "return layout.Durable(replicas)", "return len(replicas) >= layout.Quorum()"},
	}},
	{"small-blob-checksum-skipped", []edit{
		{"blobsync/store/checked_file.go", "if !complete || crc32.Checksum(", "if !complete && crc32.Checksum("},
	}},
	{"stop-check-counts-drained-nodes", []edit{
		{
			"cluster/health/departure.go",
			"!d.Permanent {\n\t\treturn after.stop(isDrained).checkPushes()",
			"!d.Permanent {\n\t\treturn after.checkPushes()",
		},
	}},
	{"bad-disk-read-skips-catch-up", []edit{
		{
			"cluster/readindex.go",
			"if err := r.diskError(); err != nil {\n\t\treturn behind(err)",
			"if err := r.diskError(); err != nil {\n\t\treturn nil",
		},
	}},
	{"old-tokens-survive-password-change", []edit{
		{
			"api/access/auth/revocation.go",
			"principal.Former != 0 && caller.Generation == principal.Former",
			"principal.Former == 0 || caller.Generation == principal.Former",
		},
	}},
	{"incremental-backup-omits-reused-blobs", []edit{
		{"api/backup/contents.go", "\tstatus.listed = true\n", "\tstatus.stored = true\n"},
	}},
	{"checksum-is-not-verified", []edit{
		{
			"fsm/file_checksum.go",
			"err == nil && sum != readNumber(tx, keyChecksum)",
			"err != nil && sum != readNumber(tx, keyChecksum)",
		},
	}},
	{"log-is-resent-after-a-repair", []edit{
		{"cluster/raftnet/transport.go", "t.skipAhead(id, target, args, resp)", ""},
	}},
	{"repair-needs-a-majority", []edit{
		{"cluster/state_repair.go", "len(refusing) > 0 && needed != needsMajority", "false"},
	}},
	{"restart-probe-of-0.3.0", []edit{
		{"cmd/pier/node/catch_up.go", "mayStandIn := ", "mayStandIn := true || "},
		{"cmd/pier/node/catch_up.go", "if isSpared {", "if isSpared && false {"},
		{"cmd/pier/node/catch_up.go", "hasBlobs := ", "hasBlobs := false && "},
	}},
	{"outvoted-node-carries-on", []edit{
		{"cluster/state_compare.go", "if errors.Is(result, errOutvoted) {", "if false {"},
	}},
}

// plant returns the contents of the files that the bug changes, by absolute path.
func (b bug) plant(t *testing.T) map[string]string {
	files := map[string]string{}
	for _, e := range b.edits {
		path, err := filepath.Abs(filepath.Join("..", "..", e.file))
		if err != nil {
			t.Fatal(err)
		}

		if files[path] == "" {
			source, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			files[path] = string(source)
		}

		count := strings.Count(files[path], e.correct)
		if count != 1 {
			t.Fatalf("%s contains %q %d times; update the bug %s in bugs_test.go", e.file, e.correct, count, b.name)
		}
		files[path] = strings.Replace(files[path], e.correct, e.wrong, 1)
	}
	return files
}

func TestBugsMatchTheCode(t *testing.T) {
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) { b.plant(t) })
	}
}
