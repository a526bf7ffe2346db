package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/go-jose/go-jose/v4"
	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/crypto/bcrypt"

	"pier/test/kit/cosign"
	"pier/test/kit/saved"
	"pier/test/kit/testca"
	"pier/test/kit/tier"
)

// TestEveryFormOfEveryFileWorks runs the scripts in testdata/forms once for each way to save a file. All files of a
// script's directory "saved" are in that form.
func TestEveryFormOfEveryFileWorks(t *testing.T) {
	t.Parallel()

	generated, variables := generateInputs(t)

	for i, form := range saved.Forms("") {
		if form.Name != "utf16le" && !tier.IsFull() {
			continue
		}

		params := scriptParams("testdata/forms")
		params.Cmds["await-root"] = awaitRoot
		setUp := params.Setup

		params.Setup = func(e *testscript.Env) error {
			e.Vars = append(e.Vars, variables...)
			if err := saveInForm(filepath.Join(e.WorkDir, "saved"), generated, i); err != nil {
				return err
			}
			return setUp(e)
		}

		t.Run(form.Name, func(t *testing.T) { testscript.Run(t, params) })
	}
}

// awaitRoot implements the script command `await-root DIR`, which waits until the node in that data directory has added
// the user of its settings.
func awaitRoot(ts *testscript.TestScript, _ bool, args []string) {
	poll(ts, "the node didn't add the user root", func() bool {
		var output strings.Builder
		code := run(context.Background(), []string{"user", "ls", "-q", "--data-dir", ts.MkAbs(args[0])}, &output, io.Discard)
		return code == 0 && output.String() == "root\n"
	})
}

// saveInForm writes a directory's files again in one of the saved.Forms, and adds the generated ones.
func saveInForm(dir string, generated map[string]string, form int) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	texts := maps.Clone(generated)
	for _, entry := range entries {
		data, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			return err
		}
		texts[entry.Name()] = string(data)
	}

	for name, text := range texts {
		if err := os.WriteFile(filepath.Join(dir, name), saved.Forms(text)[form].Data, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// generateInputs starts the server with which the scripts check their secrets. It returns the files that hold keys or
// addresses, and the scripts' variables.
func generateInputs(t *testing.T) (files map[string]string, variables []string) {
	root := testca.NewCA("root", time.Hour)
	issuer := root.Sign(&x509.Certificate{IsCA: true, BasicConstraintsValid: true, Subject: pkix.Name{CommonName: "ca"}})
	leaf := issuer.Sign(&x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	alice := root.Sign(&x509.Certificate{Subject: pkix.Name{CommonName: "alice"}})

	server := httptest.NewUnstartedServer(http.HandlerFunc(acceptExactSecrets))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{
		{Certificate: [][]byte{leaf.Raw, issuer.Raw}, PrivateKey: leaf.Key},
	}}
	server.StartTLS()
	t.Cleanup(server.Close)

	identity, identityErr := age.GenerateX25519Identity()
	hash, hashErr := bcrypt.GenerateFromPassword([]byte("correct horse"), bcrypt.MinCost)
	keySet, keySetErr := json.MarshalIndent(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: root.Key.Public()}}}, "", " ")
	if err := errors.Join(identityErr, hashErr, keySetErr); err != nil {
		t.Fatal(err)
	}

	address := server.Listener.Addr().String()
	files = map[string]string{
		"ca.pem":     root.PEM(),
		"chain.pem":  leaf.PEM() + issuer.PEM(),
		"key.pem":    leaf.KeyPEM(),
		"alice.pem":  alice.PEM(),
		"alice.key":  alice.KeyPEM(),
		"cosign.pub": cosign.NewKey().Public() + cosign.NewKey().Public(),
		"keys.json":  string(keySet),
		"age.key":    "# A comment\n" + identity.String(),
		"htpasswd":   "bob:" + string(hash) + ":a comment\ncarol:" + string(hash),
		"url":        server.URL + "/hook",
		"apply.yaml": fmt.Sprintf(applyFile, address, root.PEM()),
	}
	return files, []string{"REMOTE=" + address, "RECIPIENT=" + identity.Recipient().String()}
}

// applyFile names every kind of file that `pier apply` reads. Its arguments are the server's address and its CA.
const applyFile = `robots: [{name: applied, secret_file: robot-secret}]
webhooks:
- {name: applied, url_file: url, secret_file: password, header_file: headers,
   format: harbor, registry: a.lan, ca: %[2]q}
upstreams:
- {name: applied.lan, password_file: json-key, settings: {url: "https://%[1]s", user: me, allow: "**", ca: %[2]q}}
policies: [{pattern: team/**, keep_last: 010}]
---
`

// acceptExactSecrets is a webhook's receiver and a registry. It refuses a secret that differs in any byte.
func acceptExactSecrets(w http.ResponseWriter, r *http.Request) {
	_, password, _ := r.BasicAuth()
	isRegistryLogin := password == "{\n  \"type\": \"key\"\n}"

	hasHeaders := r.Header.Get("X-Token") == "hush" && r.Header.Get("#X-Old") == ""
	isDelivery := r.RequestURI == "/hook" && r.Header.Get("Authorization") == "correct horse" && hasHeaders

	if !isRegistryLogin && !isDelivery {
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	_, _ = io.WriteString(w, `{"repositories": []}`)
}
