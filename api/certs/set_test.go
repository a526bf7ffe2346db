package certs

import (
	"testing"

	"pier/cluster/transport"
)

func TestCARequiresANonEmptySecret(t *testing.T) {
	var a Set
	if ca, err := a.CA(); err == nil {
		t.Errorf("CA without a secret = %v, want an error", ca)
	}
	if err := a.SetSeeds(transport.Secrets{transport.NewSecret()}.AuthoritySeeds()); err != nil {
		t.Fatal(err)
	}
	first, err := a.CA()
	if err != nil {
		t.Fatal(err)
	}
	if err := a.SetSeeds([][]byte{nil}); err == nil {
		t.Error("SetSeeds accepted an empty secret for the CA, want an error")
	}
	if again, err := a.CA(); again != first || err != nil {
		t.Errorf("the CA changed although SetSeeds failed (error: %v), want the previous CA", err)
	}
}
