//go:build e2e

package proxies

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/testca"
	"pier/test/kit/wait"
)

// The lines in docs/guides/clients.md add a port with a Basic challenge to the manual's HAProxy, and leave the usual
// port as it is.
func TestSecondPortOfHAProxySendsABasicChallenge(t *testing.T) {
	var claim ports.Claim
	defer claim.Release()

	usualPort, err := claim.Take()
	must(t, err)
	basicPort, err := claim.Take()
	must(t, err)

	guide, err := os.ReadFile("../../../../docs/guides/clients.md")
	must(t, err)
	block := regexp.MustCompile("(?s)```haproxy\n(.*?)```").FindSubmatch(guide)
	if block == nil {
		t.Fatal("docs/guides/clients.md has no configuration for HAProxy")
	}

	const section = "frontend registry\n"
	added := strings.Replace(string(block[1]), ":8443", fmt.Sprint("127.0.0.1:", basicPort), 1)
	config := haproxy.example(t, startNodes(t, process.Config{}), usualPort)

	ca := testca.NewCA("test", time.Hour)
	pair := ca.Sign(&x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	haproxy.start(t, strings.Replace(config, section, section+added, 1), pair.PEM(), pair.KeyPEM())

	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}

	for _, test := range []struct {
		port       int
		user, want string
	}{
		{usualPort, "", "401 Bearer "},
		{basicPort, "", `401 Basic realm="pier"`},
		{basicPort, "root:" + password + "@", "200 "},
	} {
		user := strings.ReplaceAll(test.user, " ", "%20")
		url := fmt.Sprintf("https://%s127.0.0.1:%d/v2/", user, test.port)

		wait.Until(t, waitTimeout, "the proxy responds with "+test.want, func() error {
			resp, err := (&http.Client{Transport: transport}).Get(url)
			if err != nil {
				return err
			}
			_ = resp.Body.Close()

			got := fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("WWW-Authenticate"))
			if !strings.HasPrefix(got, test.want) {
				return fmt.Errorf("the status and the challenge are %s", got)
			}
			return nil
		})
	}
}
