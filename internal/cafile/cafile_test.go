package cafile_test

import (
	"encoding/pem"
	"errors"
	"net/http/httptest"
	"testing"

	"pier/internal/cafile"
)

func TestCheckAcceptsOnlyWellFormedCertificates(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	server.Close()
	encode := func(der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	good := encode(server.Certificate().Raw)

	if err := cafile.Check(good + "# a comment\n" + good); err != nil {
		t.Error(err)
	}

	for name, text := range map[string]string{
		"empty":             "",
		"no end":            good + good[:100],
		"no beginning":      good[100:] + good,
		"invalid base64":    good[:100] + "!" + good[100:] + good,
		"not a certificate": good + encode([]byte("junk")),
	} {
		if cafile.Check(text) == nil {
			t.Errorf("%s: the malformed CA file was accepted, want an error", name)
		}
	}
}

func TestKeyWithAPassphraseIsExplained(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	server.Close()
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})

	for _, key := range []*pem.Block{
		{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte("ciphertext")},
		{Type: "RSA PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED"}, Bytes: []byte("ciphertext")},
	} {
		if _, err := cafile.KeyPair(cert, pem.EncodeToMemory(key)); !errors.Is(err, cafile.ErrEncryptedKey) {
			t.Errorf("KeyPair with an encrypted %s = %v, want ErrEncryptedKey", key.Type, err)
		}
	}
}
