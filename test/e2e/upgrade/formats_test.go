//go:build e2e

package upgrade

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/fsm"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// formats has a killed cluster of each released command level, at the index of that level.
var formats = []recording{
	1: {"level-1", firstRelease, 3, writeAndKill("backup")},
	2: {"level-2", secondRelease, 3, writeAndKill("backup")},
	3: {"level-3", "b422ab125a65", 3, writeAndKill("backup")},
	4: {"level-4", "7c1173314ea2", 3, writeAndKill("backup create")},
	5: {"level-5", "162311988959", 3, writeAndKill("backup create")},
}

// The data directories and the backup of each released format open whole. Older formats serve pulls with two of their
// three nodes, and are migrated as soon as the third one has started.
func TestEveryFormatOpensWhole(t *testing.T) {
	t.Parallel()

	for level := 1; level < fsm.Level; level++ {
		t.Run(formats[level].name, func(t *testing.T) {
			t.Parallel()

			current := buildCurrent(t)
			dir, nodes := formats[level].open(t, current)
			must(t, checkInterrupted(t, nodes))

			var acked acknowledged
			readJSON(t, filepath.Join(dir, acknowledgedFile), &acked)

			must(t, nodes[0].Start())
			must(t, nodes[2].Start())
			acked.wantImages(t, nodes[0], nodes[2])
			if level < fsm.MinLevel {
				wantWaitingFor(t, nodes[0], nodes[1])
			}

			began := time.Now()
			startAll(t, nodes...)
			acked.wantLevel5(t, nodes[1])
			t.Logf("the features of level 5 have been used %s after the last node's start", time.Since(began))

			acked.wantImages(t, nodes...)
			acked.wantRecords(t, nodes[2])
			wantRecords(t, nodes[0], map[string]string{"cluster status": "healthy finalize agreed"})
			wantEqualStates(t, nodes)

			restored := current.restore(t, filepath.Join(dir, backupDir))
			acked.keepOnlyBackedUp()
			acked.wantLevel5(t, restored)
			acked.wantImages(t, restored)
			acked.wantRecords(t, restored)

			for _, n := range append(nodes, restored) {
				wantNoAlarm(t, n)
			}
		})
	}
}

// wantWaitingFor checks that a node refuses changes, and names the member that has yet to start with its version.
func wantWaitingFor(t *testing.T, n, missing *process.Node) {
	t.Helper()

	reason := "until node " + missing.Name + " has started with this version"
	for _, command := range []string{"policy set other/** --keep-last 5", "cluster status"} {
		wait.Until(t, waitTimeout, command+" names "+missing.Name, func() error {
			out, err := n.Pier(t.Context(), strings.Fields(command)...)
			if said := fmt.Sprint(out, err); err == nil || !strings.Contains(said, reason) {
				return fmt.Errorf("the command printed %q, want it to fail with %q", said, reason)
			}
			return nil
		})
	}

	if err := n.CheckReady(t.Context()); err == nil {
		t.Errorf("%s claims to be ready for pushes before the migration, want its probe to fail", n.Name)
	}
}

func (a *acknowledged) keepOnlyBackedUp() {
	backedUp := make(map[string]string)
	for _, tag := range a.BackedUp {
		backedUp[tag] = a.Images[tag]
	}
	a.Images = backedUp
}

// wantImages pulls every acknowledged image from each of the nodes.
func (a *acknowledged) wantImages(t *testing.T, nodes ...*process.Node) {
	t.Helper()

	robot := login{"ci", a.RobotSecret}
	for _, n := range nodes {
		for tag, id := range a.Images {
			must(t, repeat(t.Context(), func(ctx context.Context) error { return robot.pull(ctx, n, tag, id) }))
		}

		robot.wantImage(t, n, "kept/app@"+a.Replaced)
		if got := robot.wantImage(t, n, "vendor.example.org/db:stable"); got != a.Mirrored {
			t.Errorf("the mirrored image on %s = %s, want %s", n.Name, got, a.Mirrored)
		}
	}
}

// wantLevel5 uses the features of each level up to 5. The replaced image must now fall under the keep-untagged rule.
func (a *acknowledged) wantLevel5(t *testing.T, n *process.Node) {
	t.Helper()

	change(t, n, "", "storage gc --now kept/app")
	wantRecords(t, n, map[string]string{"image ls --untagged kept/app -o json": a.Replaced + " former_tag latest"})

	change(t, n, "", "policy set gated/** --scanned-tags release-* --fail-on critical")
	change(t, n, "", "access limits --robot-lifetime 365d")
	change(t, n, "", "robot add migrated --grant push:migrated/** --login robot$migrated")
	createLevel5Records(t, n, login{"ci", a.RobotSecret})

	must(t, checkKeys(t, n, "/meta/checksum", "/meta/mirrorQuotas", "/untagged/"))
}

// wantRecords checks that the accounts, the grant, the policy, the upstream, the webhook and the trash still work.
func (a *acknowledged) wantRecords(t *testing.T, n *process.Node) {
	t.Helper()

	wantRecords(t, n, configuredRecords, map[string]string{"upstream ls": "vendor.example.org"})
	alice.wantStatus(t, n, http.StatusForbidden, "GET /v2/kept/app/tags/list")
	login{}.wantStatus(t, n, http.StatusUnauthorized, "GET /v2/team/app/tags/list")

	must(t, repeat(t.Context(), func(ctx context.Context) error { return alice.pushNew(ctx, n, "team/app:new") }))
	if err := alice.pushNew(t.Context(), n, "team/app:v1"); !strings.Contains(fmt.Sprint(err), "immutable") {
		t.Errorf("overwriting the tag v1 = %v, want the policy to keep it immutable", err)
	}

	change(t, n, "", "trash restore team/app:discarded")
	must(t, repeat(t.Context(), func(ctx context.Context) error { return alice.pull(ctx, n, "discarded", a.Discarded) }))
}
