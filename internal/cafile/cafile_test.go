package cafile_test

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/internal/cafile"
	"pier/test/kit/saved"
	"pier/test/kit/testca"
)

func encode(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func fileWith(t *testing.T, text string) string {
	return saved.Form{Data: []byte(text)}.File(t, "file.pem")
}

func formOf(name, text string) string {
	forms := saved.Forms(text)
	return string(forms[slices.IndexFunc(forms, func(f saved.Form) bool { return f.Name == name })].Data)
}

func TestEveryFormOfAChainHasAllItsCertificates(t *testing.T) {
	issuer := testca.NewCA("issuer", time.Hour)
	leaf := issuer.Sign(&x509.Certificate{})
	chain := leaf.PEM() + issuer.PEM()

	forms := saved.Forms(chain)
	for name, text := range map[string]string{
		"joined":        formOf("bom", leaf.PEM()) + formOf("bom", issuer.PEM()),
		"indented":      "  " + strings.ReplaceAll(chain, "\n", "\n  "),
		"comments":      "subject=Ren\xe9\n" + leaf.PEM() + "# The issuer\n" + issuer.PEM() + "The end",
		"commented out": chain + "# " + strings.ReplaceAll(leaf.PEM(), "\n", "\n# "),
		"with its key":  chain + leaf.KeyPEM(),
	} {
		forms = append(forms, saved.Form{Name: name, Data: []byte(text)})
	}

	for i, form := range forms {
		path := form.File(t, "chain.pem")
		if got, err := cafile.ReadCA(path); err != nil || got != chain {
			t.Errorf("ReadCA of the form %s = %q, %v, want the clean chain", form.Name, got, err)
		}

		keys := saved.Forms(leaf.KeyPEM())
		pair, err := cafile.LoadKeyPair(path, keys[i%len(keys)].File(t, "key.pem"))
		if err != nil || len(pair.Certificate) != 2 {
			t.Errorf("LoadKeyPair of the form %s = %d certificates, %v, want 2", form.Name, len(pair.Certificate), err)
		}
	}
}

func TestStandardizedCAIsReadByTheStandardLibrary(t *testing.T) {
	ca := testca.NewCA("ca", time.Hour).PEM()

	for _, text := range []string{"\ufeff" + ca, strings.ReplaceAll("\n"+ca, "\n", "\n  "), "# -----BEGIN\n" + ca} {
		if got := cafile.Standardize(text); got != ca {
			t.Errorf("Standardize(%q) = %q, want the clean certificate", text, got)
		}
	}

	if text := "A comment\n" + formOf("crlf", ca); cafile.Standardize(text) != text {
		t.Errorf("Standardize has changed %q, which every program reads", text)
	}
}

func TestNoCertificateIsSkippedInSilence(t *testing.T) {
	ca := testca.NewCA("ca", time.Hour)
	good := ca.PEM()

	for _, test := range []struct{ name, text, want string }{
		{"no end", "\n" + good[:100] + "\n" + good, "line 2: this PEM block has no END line"},
		{"truncated", good + good[:100], "has no END line"},
		{"no beginning", "#" + good + good, "has no BEGIN line"},
		{"invalid base64", good[:100] + "!" + good[100:] + good, "line 1: this PEM block is malformed"},
		{"not a certificate", encode("CERTIFICATE", []byte("junk")) + good, "line 1: this certificate is malformed"},
		{"joined without a line break", strings.TrimSpace(good) + good, "a line of their own"},
		{"on one line", strings.ReplaceAll(good, "\n", " "), "line 1: the BEGIN and END"},
		{"DER", string(ca.Raw), "DER"},
		{"DER after PEM", good + string(ca.Raw) + "\x00", "binary form"},
		{"PKCS #7", encode("PKCS7", ca.Raw) + good, "line 1: Pier can't read a block of the type PKCS7"},
		{"UTF-16 after UTF-8", good + formOf("utf16le", good), "another encoding"},
		{"only a key", ca.KeyPEM(), "no PEM certificate"},
	} {
		_, readErr := cafile.ReadCA(fileWith(t, test.text))
		for _, err := range []error{readErr, cafile.Check(test.text)} {
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%s: error = %v, want %q", test.name, err, test.want)
			}
		}
	}

	_, err := cafile.ReadCA(fileWith(t, formOf("utf16le", good)+good))
	if err == nil || !strings.Contains(err.Error(), "file.pem: line ") {
		t.Errorf("error for UTF-8 after UTF-16 = %v, want one that names the file and the line", err)
	}
}

func TestStoredCAStaysUsableAlthoughItWouldBeRefusedAsNew(t *testing.T) {
	ca := testca.NewCA("ca", time.Hour)

	for _, text := range []string{ca.PEM() + ca.KeyPEM(), ca.PEM() + encode("PKCS7", nil), ca.PEM() + "\x00"} {
		if cafile.Check(text) == nil {
			t.Errorf("Check(%q) = nil, want an error", text)
		}
		if got, err := cafile.Certificates(text); err != nil || len(got) != 1 {
			t.Errorf("Certificates(%q) = %d certificates, %v, want 1", text, len(got), err)
		}
	}

	if got, _ := cafile.Certificates(ca.PEM()[:100] + "\n" + ca.PEM()); len(got) != 1 {
		t.Errorf("%d certificates were read after a truncated one, want 1", len(got))
	}
}

func TestKeyWithAPassphraseIsExplained(t *testing.T) {
	cert := fileWith(t, testca.NewCA("ca", time.Hour).PEM())

	for _, key := range []*pem.Block{
		{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte("ciphertext")},
		{Type: "RSA PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED"}, Bytes: []byte("ciphertext")},
	} {
		_, err := cafile.LoadKeyPair(cert, fileWith(t, string(pem.EncodeToMemory(key))))
		if !errors.Is(err, cafile.ErrEncryptedKey) {
			t.Errorf("LoadKeyPair with an encrypted %s = %v, want ErrEncryptedKey", key.Type, err)
		}
	}
}

// Without an error, every block that the text begins is in the result, and encoding the result keeps all of them.
func FuzzBlocks(f *testing.F) {
	block := encode("A", []byte("content"))
	f.Add(block + "\ufeff" + block)
	f.Add("# " + strings.ReplaceAll(block, "\n", "\n# ") + "\n" + block)

	f.Fuzz(func(t *testing.T, text string) {
		blocks, err := cafile.Blocks(text)
		if err != nil {
			return
		}

		begun := 0
		for line := range strings.Lines(text) {
			if before, _, found := strings.Cut(line, "-----BEGIN"); found && !strings.Contains(before, "#") {
				begun++
			}
		}

		again, err := cafile.Blocks(cafile.Format(blocks))
		isSame := slices.EqualFunc(blocks, again, func(a, b cafile.Block) bool { return slices.Equal(a.Bytes, b.Bytes) })
		if len(blocks) != begun || err != nil || !isSame {
			t.Errorf("%q has %d blocks, and %d after encoding (%v), want %d", text, len(blocks), len(again), err, begun)
		}
	})
}
