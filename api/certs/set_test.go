package certs

import (
	"testing"

	"pier/cluster/transport"
)

func TestClientTLSWithoutSecret(t *testing.T) {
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
		t.Error("an empty secret is accepted for the CA")
	}
	if again, err := a.CA(); again != first || err != nil {
		t.Errorf("a failed change replaced the CA: %v", err)
	}
}
