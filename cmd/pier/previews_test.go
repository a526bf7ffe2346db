package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	ber "github.com/go-asn1-ber/asn1-ber"
	"github.com/go-ldap/ldap/v3"

	"pier/cmd/pier/cli"
)

// startEmptyDirectory returns the URL of an LDAP server that has no users, and accepts only the password "right".
func startEmptyDirectory(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go answerLDAP(conn)
		}
	}()
	return "ldap://" + listener.Addr().String()
}

func answerLDAP(conn net.Conn) {
	defer conn.Close()

	for request, err := ber.ReadPacket(conn); err == nil; request, err = ber.ReadPacket(conn) {
		operation, code := byte(ldap.ApplicationSearchResultDone), byte(ldap.LDAPResultSuccess)
		if bind := request.Children[1]; bind.Tag == ldap.ApplicationBindRequest {
			operation = ldap.ApplicationBindResponse
			if bind.Children[2].Data.String() != "right" {
				code = ldap.LDAPResultInvalidCredentials
			}
		}

		id := byte(request.Children[0].Value.(int64))
		_, _ = conn.Write([]byte{0x30, 12, 2, 1, id, 0x60 | operation, 7, 10, 1, code, 4, 0, 4, 0})
	}
}

func TestSettingsThatWouldBreakADirectoryNeedConfirmation(t *testing.T) {
	_, dataDir := startNodeWithRoot(t)
	directory := startEmptyDirectory(t)
	dir := t.TempDir()

	apply := fmt.Sprintf("providers: [{name: corp, secret_file: wrong, "+
		"ldap: {urls: [%q], insecure: true, bind_dn: cn=other, base: dc=x}}]", directory)
	for name, text := range map[string]string{"right": "right", "wrong": "wrong", "pier.yaml": apply} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	add := "access provider add ldap corp --insecure-ldap --url " + directory + " --bind-dn cn=pier --base dc=x "
	right, wrong := "--bind-password-file "+dir+"/right", "--bind-password-file "+dir+"/wrong"

	for _, step := range []struct {
		line, want string
		code       int
	}{
		{add + wrong, "nobody can log in with these settings", 0},
		{add + right + " --replace", "added corp", 0},
		{add + "--keep-secret --replace", "added corp", 0},
		{add + wrong + " --replace --dry-run", "Invalid Credentials", 0},
		{add + wrong + " --replace", "Save them anyway? Add --yes", cli.ExitUsage},
		{"apply -f " + dir + "/pier.yaml", "the stored settings work", cli.ExitUsage},
		{add + wrong + " --replace --yes", "the stored settings work", 0},
		{add + wrong + " --replace", "nobody can log in with these settings", 0},
	} {
		code, stdout, stderr := runCommandLine(t, step.line+" --data-dir "+dataDir)
		if code != step.code || !strings.Contains(stdout+stderr, step.want) {
			t.Errorf("pier %s = %d %q, want %d with %q", step.line, code, stdout+stderr, step.code, step.want)
		}
	}
}
