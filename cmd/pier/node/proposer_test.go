package node

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/fsm"
	"pier/internal/model"
	"pier/test/kit/bubble"
)

// futureCommand is a command of the next release. This build can't encode it.
type futureCommand struct{ fsm.SetSetting }

func (futureCommand) Level() int { return fsm.Level + 1 }

// extendedCommand is a released command to which a later release has added a field.
type extendedCommand struct {
	fsm.SetSetting
	Comment string `level:"99"`
}

// A command from a newer release is refused until the upgrade is finalized, which requires every member to be upgraded.
func TestNewCommandsNeedUpgradedMembers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := startNode(t, func(cfg *config.Config) { cfg.Name = "a" }).parts
		startNodeOn(t, a.opts.Network, func(cfg *config.Config) {
			cfg.Name, cfg.Join = "b", []string{a.cluster.Addr()}
			cfg.ClusterSecretFile = filepath.Join(a.cfg.DataDir, datadir.SecretFile)
		})
		propose := func(cmd fsm.Command) {
			t.Helper()
			if _, err := a.proposer.Propose(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
		}
		wantError := func(command fsm.Command, text string) {
			t.Helper()
			for _, cmd := range []fsm.Command{command, fsm.Guarded{Command: command}} {
				if _, err := a.proposer.Propose(t.Context(), cmd); !strings.Contains(fmt.Sprint(err), text) {
					t.Errorf("proposing %T = %v, want an error with %q", cmd, err, text)
				}
			}
		}
		upgrade := func(n model.Node) {
			t.Helper()
			propose(fsm.BootNode{ID: n.ID, Name: n.Name, Epoch: n.Epoch, Nonce: n.Nonce, Level: fsm.Level + 1})
		}

		finalize := fsm.Finalize{To: fsm.Level + 1}
		wantError(finalize, "on node a; upgrade")
		nodes, err := a.state.Nodes()
		if err != nil || len(nodes) != 2 || nodes[0].Level != fsm.Level || nodes[1].Level != fsm.Level {
			t.Fatalf("node records = %+v, %v, want two at the current level", nodes, err)
		}
		slices.SortFunc(nodes, func(x, y model.Node) int { return strings.Compare(x.Name, y.Name) })
		upgrade(nodes[0])
		wantError(finalize, "on node b; upgrade")
		// Delete the record of node b, so that it looks like a member that has just joined and has no known version.
		propose(fsm.ForgetNode{ID: nodes[1].ID})
		wantError(finalize, "; upgrade")
		upgrade(nodes[1])
		wantError(futureCommand{}, "run `pier cluster finalize`")
		wantError(extendedCommand{Comment: "set"}, "run `pier cluster finalize`")
	})
}
