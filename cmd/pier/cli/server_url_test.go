package cli

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/spf13/cobra"
)

func TestBareHostPrefersHTTPSAndFallsBackOnLoopback(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())

	plainServer := httptest.NewServer(http.NotFoundHandler())
	defer plainServer.Close()
	plain := plainServer.Listener.Addr().String()

	tlsServer := httptest.NewTLSServer(http.NotFoundHandler())
	defer tlsServer.Close()
	secure := tlsServer.Listener.Addr().String()

	for _, test := range []struct{ name, host, saved, want string }{
		{"TLS is preferred", secure, "other.lan", "https"},
		{"loopback falls back", plain, "other.lan", "http"},
		{"a saved login prevents the fallback", plain, "https://" + plain, "https"},
	} {
		saved := Logins{test.saved: {}}
		if err := saved.Save(); err != nil {
			t.Fatal(err)
		}

		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())

		s := &Session{Cmd: cmd, Server: test.host}
		if err := s.prepareServer(); err != nil || s.Server != test.want+"://"+test.host {
			t.Errorf("%s: server URL = %s, %v, want the scheme %s", test.name, s.Server, err, test.want)
		}
	}
}
