package fsm

import (
	"path/filepath"
	"testing"
)

// Version 0.1.0 refuses a file or a snapshot whose format is above 1.
func TestLevelTwoRaisesTheFormat(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	format := func() string { return content(t, s)[string(bucketMeta)+"/"+string(keyFormat)] }
	put := PutPolicy{Policy: Policy{Pattern: "team/**", KeepLast: 1}}

	must(t, s, put)
	if got := format(); got != "" {
		t.Errorf("a command of level 1 has recorded the format %q", got)
	}

	must(t, s, EditPolicy{Put: put, Namespace: "team"})
	if got := format(); got != string(number(2)) {
		t.Errorf("a command of level 2 has recorded the format %q", got)
	}
}
