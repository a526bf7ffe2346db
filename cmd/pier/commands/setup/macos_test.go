package setup

import (
	"crypto/tls"
	"errors"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"pier/api/certs"
)

func TestMacOSGetsStepsInsteadOfLinuxFiles(t *testing.T) {
	ca, err := certs.NewCA(make([]byte, 32))
	if err != nil {
		t.Fatal(err)
	}
	certificate, err := ca.Issue([]string{"127.0.0.1"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}

	server := httptest.NewUnstartedServer(nil)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{*certificate}}
	server.StartTLS()
	defer server.Close()

	var output strings.Builder
	root := t.TempDir()
	cmd := New()
	cmd.SetOut(&output)
	cmd.SetArgs([]string{server.URL, "--os", "darwin", "--root", root, "--fingerprint", ca.Fingerprint()})
	if err := cmd.Execute(); err != nil {
		t.Fatal(err)
	}

	written, _ := filepath.Glob(root + "/etc/*/certs.d/*/ca.crt")
	if len(written) != 1 {
		t.Fatalf("setup wrote %q, want only pier's own file", written)
	}

	text := output.String()
	if strings.Contains(text, "now trust") {
		t.Errorf("setup printed %q, want no claim of success", text)
	}

	home := t.TempDir()
	step := exec.Command("sh", "-c", regexp.MustCompile(`mkdir .*`).FindString(text))
	step.Env = append(os.Environ(), "HOME="+home)
	if out, err := step.CombinedOutput(); err != nil {
		t.Fatalf("the printed step failed: %v\n%s", err, out)
	}

	copied, err := os.ReadFile(filepath.Join(home, ".docker/certs.d", server.Listener.Addr().String(), "ca.crt"))
	if err != nil || string(copied) != string(ca.PEM()) {
		t.Errorf("Docker Desktop's file for the registry = %q, %v, want the CA", copied, err)
	}
}

func TestMacOSRefusesMirrors(t *testing.T) {
	cmd := New()
	cmd.SetArgs([]string{"http://127.0.0.1:1", "--os", "darwin", "--root", t.TempDir(), "--mirror", "docker.io"})
	if err := cmd.Execute(); !errors.Is(err, errMacOSMirror) {
		t.Errorf("setup with --mirror on macOS = %v, want errMacOSMirror", err)
	}
}
