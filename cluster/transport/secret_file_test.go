package transport

import (
	"bytes"
	"slices"
	"testing"

	"pier/test/kit/saved"
)

// The secrets of a file survive a rotation, which writes them again.
func FuzzSecretFile(f *testing.F) {
	for _, form := range saved.Forms("# A comment\nMDEyMzQ1Njc4OWFiY2RlZmdoaWprbG1ub3BxcnN0dXY=") {
		f.Add(form.Data)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		path := saved.Form{Data: data}.File(t, "secret")
		secrets, err := LoadSecrets(path)
		if err != nil {
			return
		}

		saveErr := SaveSecrets(path, secrets)
		again, err := LoadSecrets(path)
		if saveErr != nil || err != nil || !slices.EqualFunc(secrets, again, bytes.Equal) {
			t.Errorf("the secrets %q were read back as %q, %v, %v", secrets, again, saveErr, err)
		}
	})
}
