package fsm

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

func TestEveryCommandHasARow(t *testing.T) {
	hasRow := map[string]bool{"Guarded": true} // The log stores this wrapper in the header of another command.
	for _, row := range commandTable {
		if row.command != nil {
			hasRow[reflect.TypeOf(row.command).Name()] = true
		}
	}

	applyMethod := regexp.MustCompile(`(?m)^func \((?:\w+ )?\*?(\w+)\) apply\((?:\w+ )?\*change\)`)
	files, err := filepath.Glob("*.go")
	succeed(t, err)

	var found int
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}

		source, err := os.ReadFile(file)
		succeed(t, err)
		for _, match := range applyMethod.FindAllSubmatch(source, -1) {
			found++
			if name := string(match[1]); !hasRow[name] {
				t.Errorf("the command %s in %s has no row in commandTable", name, file)
			}
		}
	}

	if found != len(hasRow) {
		t.Errorf("found %d apply methods, want one for each of the %d commands", found, len(hasRow))
	}
}

func TestRowsOfCommandsAreCompleteAndConsistent(t *testing.T) {
	const gateTraits = Push | FromUpstream | NeedsClusterSpace | NeedsNoSpace | undeletes

	for _, row := range commandRows {
		_, namesRepository := row.command.(tagRemover)
		has := row.traits.Has

		for problem, applies := range map[string]bool{
			"has no valid level":                           row.level < 1 || row.level > Level,
			"is neither gated nor ungated":                 row.gate != gated && row.gate != ungated,
			"is ungated, but has a trait of gated content": row.gate == ungated && has(gateTraits|AddsContent),
			"must have removesTags, or be no tagRemover":   namesRepository && !has(removesTags),
			"has removesTags, but is no tagRemover":        has(removesTags) && !namesRepository,
			"removes tags without waiting for all nodes":   has(removesTags) && !has(WaitsForAllNodes|Revokes),
			"is a push, but removes tags or access":        has(Push) && has(removesTags|WaitsForAllNodes|Revokes),
		} {
			if applies {
				t.Errorf("the command %T %s", row.command, problem)
			}
		}
	}
}

// unlisted is a command that someone has forgotten to add to commandTable.
type unlisted struct{}

func (unlisted) apply(*change) (Result, error) { return Done{}, nil }

func TestCommandWithoutARowIsTreatedWithCaution(t *testing.T) {
	for _, cmd := range []Command{unlisted{}, Audited{Command: Guarded{Command: unlisted{}}}} {
		if got, want := TraitsOf(cmd), AddsContent|WaitsForAllNodes; got != want {
			t.Errorf("traits of %T = %b, want %b", cmd, got, want)
		}
		if got := LevelOf(cmd); got <= Level {
			t.Errorf("level of %T = %d, want more than any cluster supports", cmd, got)
		}
	}
}

func TestTraitsOfFieldsAndWrappers(t *testing.T) {
	const deletion = removesTags | WaitsForAllNodes

	for _, c := range []struct {
		cmd  Command
		want Traits
	}{
		{DeleteTags{Tags: make([]TagAt, 1)}, deletion | Cheap},
		{DeleteTags{Tags: make([]TagAt, 2)}, deletion},
		{SetSetting{Key: SettingFinalizeHour}, PartOfBoot | Membership},
		{SetSetting{Key: SettingAccess, Value: AccessOn}, Revokes},
		{SetSetting{Key: SettingAccess, Value: AccessOpen}, WaitsForAllNodes},
		{SetSetting{Key: "other"}, ordinary},
		{PutPrincipal{}, ordinary},
		{PutPrincipal{Expected: 1}, Revokes},
		{ChangeGroup{}, ordinary},
		{ChangeGroup{Remove: true}, Revokes},
		{PutDocument{Document: Document{Kind: KindUpstream}}, WaitsForAllNodes},
		{PutDocument{Document: Document{Kind: KindProvider}}, WaitsForAllNodes},
		{PutDocument{Document: Document{Kind: KindProvider}, Overwrite: true}, Revokes},
		{PutDocument{Document: Document{Kind: KindSigner}, Expected: 1}, Revokes},
		{DeleteDocument{Kind: KindTrust}, Revokes},
		{DeleteDocument{Kind: KindWebhook}, ordinary},
		{EditPolicy{}, ordinary},
		{EditScanPolicy{Edit: EditPolicy{Put: PutPolicy{Policy: Policy{Signers: []string{"ci"}}}}}, Revokes},
		{SweepBatch{Sweep: Sweep{Hour: 1}}, routine},
		{SweepBatch{Sweep: Sweep{Revoked: true}}, routine | Revokes},
		{SweepExcept{Batch: SweepBatch{Sweep: Sweep{Trash: true}}}, Revokes},

		{Guarded{Command: PutManifest{}}, AddsContent | Push},
		{Audited{Command: Guarded{Command: PutManifest{}}}, AddsContent},
		{Audited{Command: Guarded{Command: Restricted{Command: Purge{}}}}, removesTags | Revokes},
		{Restricted{Command: RenameRepository{}}, removesTags | Revokes | AddsContent | NeedsNoSpace},
		{Guarded{Command: Finalize{}}, ordinary},
		{Audited{Command: Finalize{}}, ordinary},
		{Audited{}, routine | Membership},
	} {
		if got := TraitsOf(c.cmd); got != c.want {
			t.Errorf("traits of %s%+v = %b, want %b", reflect.TypeOf(c.cmd).Name(), c.cmd, got, c.want)
		}
	}
}
