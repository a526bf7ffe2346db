package node

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/fsm"
	"pier/test/kit/bubble"
)

// The doctor reports a rotation that can't continue.
func TestDoctorChecksRotation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		n := startNode(t, func(cfg *config.Config) { cfg.DataDir = dir; cfg.Access.TLS = "auto" })
		<-n.Ready()

		checkRotation := func() client.Finding {
			for _, f := range n.parts.doctor().Examine(t.Context()) {
				if f.Check == "secret-rotation" {
					return f
				}
			}
			return client.Finding{}
		}
		if f := checkRotation(); f.Check != "" {
			t.Errorf("the finding without a rotation = %+v, want none", f)
		}

		stored, err := transport.LoadSecrets(filepath.Join(dir, datadir.SecretFile))
		if err != nil {
			t.Fatal(err)
		}

		day := 24 * time.Hour
		put := func(r rotation.State) {
			t.Helper()
			body, err := json.Marshal(r)
			if err == nil {
				_, err = n.parts.proposer.Propose(t.Context(),
					fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindRotation, Name: "secret", Body: body},
						Overwrite: true})
			}
			if err != nil {
				t.Fatal(err)
			}
		}

		own := rotation.WantedSecret{Fingerprint: transport.Fingerprint(stored[0])}
		lost := rotation.WantedSecret{Fingerprint: "lost"}
		ends := rotation.WantedSecret{Fingerprint: own.Fingerprint, Until: time.Now().Add(2 * day).UnixMilli()}
		for _, c := range []struct {
			name, level, says string
			r                 rotation.State
		}{
			{"a single node has lost its secret", client.LevelOK, "has the current secrets",
				rotation.State{Step: rotation.StepKeep, Secrets: []rotation.WantedSecret{lost, own}}},
			{"the old CA ends soon", client.LevelWarning, "can't connect after",
				rotation.State{Step: rotation.StepKeep, Secrets: []rotation.WantedSecret{own, ends},
					Keep: (30 * day).Milliseconds()}},
			{"over", client.LevelOK, "has the current secrets",
				rotation.State{Step: rotation.StepDone, Secrets: []rotation.WantedSecret{own}}},
		} {
			put(c.r)

			deadline := time.After(20 * time.Second)
			for {
				f := checkRotation()
				if f.Level == c.level && strings.Contains(f.Message, c.says) {
					break
				}
				select {
				case <-deadline:
					t.Fatalf("%s: finding = %+v, want the level %s and %q", c.name, f, c.level, c.says)
				case <-time.After(20 * time.Millisecond):
				}
			}
		}

		s, err := client.RotateSecret.Do(t.Context(), controlOf(n),
			client.RotateSecretRequest{})
		if err != nil || len(s.Secrets) != 2 {
			t.Errorf("starting another rotation = %+v, %v, want two secrets", s, err)
		}
	})
}
