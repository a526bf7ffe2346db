package main

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"pier/test/kit/ociclient"
	"pier/test/kit/testca"
)

const (
	// adminUser pushes all images to Pier.
	adminUser     = "root"
	adminPassword = "the benchmark's password"

	// tokenService is the issuer and the audience of the tokens for other registries.
	tokenService = "bench"
	// tokenReuse is how long a client uses a token before it fetches a new one.
	tokenReuse = time.Minute
)

// keys holds the CA of the servers' certificate. The CA's key also signs the tokens for other registries.
type keys struct{ ca *testca.Pair }

// writeKeys creates a CA, and writes the files ca, crt, key, secret and password to dir.
func writeKeys(dir string) (keys, error) {
	ca := testca.NewCA(tokenService, 24*time.Hour)
	pair := ca.Sign(&x509.Certificate{
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:   ca.NotBefore,
		NotAfter:    ca.NotAfter,
	})

	secret := make([]byte, 32)
	_, _ = rand.Read(secret)

	files := map[string]string{
		"ca":       ca.PEM(),
		"crt":      pair.PEM(),
		"key":      pair.KeyPEM(),
		"secret":   base64.StdEncoding.EncodeToString(secret),
		"password": adminPassword,
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return keys{}, err
		}
	}

	return keys{ca: ca}, nil
}

// clientTLS returns the TLS configuration of a client that trusts a PEM-encoded CA. All nodes share one certificate.
func clientTLS(ca string) *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(ca))
	return &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"}
}

// tokenSource returns a token for pushes to and pulls from a repository. The client sends no credentials.
type tokenSource func(client *ociclient.Client, repo string) (string, error)

// requestToken is the tokenSource for Pier, which issues its own tokens.
func requestToken(client *ociclient.Client, repo string) (string, error) {
	body, _, err := client.Want(http.StatusOK, http.MethodGet, "/token?scope=repository:"+repo+":pull,push", nil,
		"Authorization", ociclient.Basic(adminUser, adminPassword))
	if err != nil {
		return "", err
	}

	var issued struct{ Token string }
	err = json.Unmarshal(body, &issued)
	return issued.Token, err
}

// signToken is the tokenSource for registries that rely on a separate token service. It does that service's work.
func (k keys) signToken(_ *ociclient.Client, repo string) (string, error) {
	// A key ID wouldn't do, because distribution 3.1 computes a wrong thumbprint for one in 128 keys.
	options := new(jose.SignerOptions).WithType("JWT")
	options.WithHeader("x5c", []string{base64.StdEncoding.EncodeToString(k.ca.Raw)})

	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: k.ca.Key}, options)
	if err != nil {
		return "", err
	}

	now := time.Now()
	claims := map[string]any{
		"iss":    tokenService,
		"aud":    tokenService,
		"sub":    adminUser,
		"iat":    now.Unix(),
		"exp":    now.Add(time.Hour).Unix(),
		"access": []any{map[string]any{"type": "repository", "name": repo, "actions": []string{"pull", "push"}}},
	}
	return jwt.Signed(signer).Claims(claims).Serialize()
}

var repositoryInPath = regexp.MustCompile(`^/v2/(.+)/(?:blobs|manifests)/`)

// tokenTransport adds a token to each request for a repository. A request that was redirected to MinIO has another
// path, and gets no token. A tokenTransport is safe for concurrent use.
type tokenTransport struct {
	next   http.RoundTripper
	source func(repo string) (string, error)

	mu     sync.Mutex
	tokens map[string]string // by repository
	since  time.Time         // when tokens was last emptied
}

func (t *tokenTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	match := repositoryInPath.FindStringSubmatch(req.URL.Path)
	if match == nil {
		return t.next.RoundTrip(req)
	}

	token, err := t.token(match[1])
	if err != nil {
		return nil, err
	}

	req = req.Clone(req.Context())
	req.Header.Set("Authorization", "Bearer "+token)
	return t.next.RoundTrip(req)
}

func (t *tokenTransport) token(repo string) (_ string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if time.Since(t.since) > tokenReuse {
		t.tokens = make(map[string]string)
		t.since = time.Now()
	}

	if t.tokens[repo] == "" {
		t.tokens[repo], err = t.source(repo)
	}
	return t.tokens[repo], err
}
