package backup

import (
	"strings"
	"testing"

	"filippo.io/age"

	"pier/test/kit/saved"
)

// A file yields one key for each of its entries, or an error that reveals none of them.
func FuzzIdentities(f *testing.F) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		f.Fatal(err)
	}
	for _, form := range saved.Forms("# A comment\n" + identity.String()) {
		f.Add(form.Data)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		identities, err := readIdentities(saved.Form{Data: data}.File(t, "key"))
		if (err == nil) != (len(identities) > 0) {
			t.Errorf("%q has %d keys and the error %v, want one of the two", data, len(identities), err)
		}
		if err != nil && strings.Contains(err.Error(), "KEY-1") {
			t.Errorf("the error %q quotes a key", err)
		}
	})
}
