package fsm

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// The first command of level 2 must raise the file's format number to 2, so that version 0.1.0 refuses the file and its
// snapshots.
func TestLevelTwoRaisesTheFormat(t *testing.T) {
	s := openAtLevel(t, filepath.Join(t.TempDir(), "state.db"), 1)
	format := func() string { return content(t, s)[string(tableMeta)+"/"+string(keyFormat)] }
	put := PutPolicy{Policy: Policy{Pattern: "team/**", KeepLast: 1}}

	must(t, s, put)
	if got := format(); got != "" {
		t.Errorf("a command of level 1 has recorded the format %q, want none", got)
	}

	must(t, s, EditPolicy{Put: put, Namespace: "team"})
	if got := format(); got != string(number(2)) {
		t.Errorf("a command of level 2 has recorded the format %q, want 2", got)
	}
}

func TestFinalizeRaisesTheLevel(t *testing.T) {
	var fatal error
	s := openWith(t, Config{Path: filepath.Join(t.TempDir(), "state.db"), Fatal: func(err error) { fatal = err }}, Level-1)

	must(t, s, Finalize{To: Level})
	must(t, s, SeparateMirrorQuotas{})
	if got := s.Level(); got != Level {
		t.Errorf("the state has the level %d, want %d", got, Level)
	}

	next := entries(t, Finalize{To: Level + 1})[0]
	next.Index = s.AppliedIndex() + 1
	s.Apply(next)
	if !errors.Is(fatal, ErrNewerState) {
		t.Errorf("fatal error after finalizing to an unknown future level = %v, want ErrNewerState", fatal)
	}
}

func TestOrdinarySha256TagIsImmutableOnceFinalized(t *testing.T) {
	s := openAtLevel(t, filepath.Join(t.TempDir(), "state.db"), 2)
	must(t, s, setPolicy(Policy{Pattern: "app", Immutable: pattern.NewTagList("*")}))

	const ordinary = "sha256-3f9a1c2"
	signature := oci.Tag("sha256-" + blobDigest(9).Encoded() + ".sig")

	// At level 2 (version 0.2.0), both tags can be moved despite the immutability policy.
	push(t, s, "app", []int{1}, "", ordinary, signature)
	push(t, s, "app", []int{2}, "", ordinary, signature)

	must(t, s, Finalize{To: Level})
	push(t, s, "app", []int{3}, "", signature)

	_, err := do(t, s, image("app", []digest.Digest{blobDigest(3)}, "", ordinary))
	if !errors.Is(err, ErrTagImmutable) {
		t.Errorf("moving the ordinary tag: got %v, want ErrTagImmutable", err)
	}
}

func TestUndecodableCommandIsLogged(t *testing.T) {
	var log strings.Builder
	s, err := Open(Config{Path: filepath.Join(t.TempDir(), "state.db"), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	succeed(t, err)

	entry := entries(t, SetSetting{Key: "key", Value: "value"})[0]
	entry.Data = entry.Data[:len(entry.Data)-1]
	s.Apply(entry)
	succeed(t, s.Close())

	if !strings.Contains(log.String(), "SetSetting") {
		t.Errorf("log after an undecodable command = %q, want it to name SetSetting", log.String())
	}
}

func TestExclusionsAndImportedCredentialsNeedLevel4(t *testing.T) {
	tags := pattern.NewTagList("*", "!latest")
	edit := func(policy Policy) Command { return EditPolicy{Put: PutPolicy{Policy: policy}}.Command() }

	for _, cmd := range []Command{
		edit(Policy{Immutable: tags}),
		edit(Policy{KeepTags: tags}),
		edit(Policy{SignedTags: tags}),
		EditScanPolicy{Scan: ScanPolicy{Gate: ScanGate{Tags: tags}}},
		EditPolicy{Retention: []RetentionEdit{{Rule: RetentionRule{Tags: tags}}}},
		PutPrincipal{Principal: Principal{Login: "robot$ci"}},
		AddNamespaceRobot{Robot: Principal{Secrets: []RobotSecret{{Imported: true}}}},
	} {
		if level := LevelOf(cmd); level != 4 {
			t.Errorf("level of %+v = %d, want 4", cmd, level)
		}
	}

	if level := LevelOf(edit(Policy{Immutable: pattern.DecodeTagList([]string{"*", "!latest"})})); level != 2 {
		t.Errorf("level of an edit with a pattern of version 0.1.0 = %d, want 2", level)
	}
}
