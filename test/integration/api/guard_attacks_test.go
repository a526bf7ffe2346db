package api

import (
	"bufio"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/opencontainers/go-digest"
	"golang.org/x/crypto/bcrypt"

	"pier/api"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
	"pier/test/kit/oidc"
	"pier/test/kit/tier"
)

// editAndSignToken changes a token's header and claims, and signs it with the given key.
func editAndSignToken(
	t *testing.T, token string, method jose.SignatureAlgorithm, key any, edit func(head, claims map[string]any),
) string {
	t.Helper()
	parsed, err := jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{jose.EdDSA})
	if err != nil {
		t.Fatal(err)
	}

	var claims map[string]any
	if err := json.Unmarshal(parsed.UnsafePayloadWithoutVerification(), &claims); err != nil {
		t.Fatal(err)
	}

	head := map[string]any{"kid": parsed.Signatures[0].Header.KeyID}
	edit(head, claims)
	return oidc.Sign(t, method, key, head, claims)
}

// Every node rejects tokens that are forged, damaged, expired, or issued for another use or by another cluster.
func TestEveryNodeRejectsForgedTokens(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		now := time.Now()
		f := apitest.WithAccess(t, 3, nil)
		f.User("root")

		good := f.Token(f.Nodes[0], "root", "repository:a:*")
		// This is the seed of the signing key that apitest.WithAccess gives the nodes.
		seed := make([]byte, 32)
		own := ed25519.NewKeyFromSeed(seed)
		other := ed25519.NewKeyFromSeed(append([]byte{1}, seed[1:]...))
		nothing := func(_, _ map[string]any) {}

		foreign, err := auth.NewKeys([][]byte{append([]byte{1}, seed[1:]...)})
		f.Must(foreign, err)
		snapshot, err := f.Nodes[0].Access.Snapshot()
		f.Must(snapshot, err)
		root, _ := snapshot.Permissions.Active("root", now)
		elsewhere, err := foreign.Issue(auth.UseAccess, root, nil, now, time.Hour)
		f.Must(elsewhere, err)

		refresh, err := f.Nodes[0].Access.Keys().Issue(auth.UseRefresh, root, nil, now, time.Hour)
		f.Must(refresh, err)

		head, rest, _ := strings.Cut(good, ".")
		body, signature, _ := strings.Cut(rest, ".")
		claim := func(name string, value any) string {
			return editAndSignToken(t, good, jose.EdDSA, own, func(_, c map[string]any) { c[name] = value })
		}
		kid := func(value any) string {
			return editAndSignToken(t, good, jose.EdDSA, own, func(h, _ map[string]any) { h["kid"] = value })
		}

		forged := map[string]string{
			"of another key":     editAndSignToken(t, good, jose.EdDSA, other, nothing),
			"of another cluster": elsewhere.Text,
			"alg none":           editAndSignToken(t, good, oidc.Unsigned, nil, nothing),
			"alg none with a signature": base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none","typ":"JWT"}`)) + "." +
				body + "." + signature,
			"HMAC by the public key": editAndSignToken(t, good, jose.HS256, []byte(own.Public().(ed25519.PublicKey)),
				nothing),
			"another kid": kid("x"),
			"no kid": editAndSignToken(t, good, jose.EdDSA, own, func(h, _ map[string]any) {
				delete(h, "kid")
			}),
			"a kid that is a list":    kid([]string{"x"}),
			"another audience":        claim("aud", []string{"other"}),
			"no audience":             claim("aud", nil),
			"another issuer":          claim("iss", "other"),
			"expired":                 claim("exp", now.Add(-time.Hour).Unix()),
			"without an end":          claim("exp", nil),
			"not yet valid":           claim("nbf", now.Add(time.Hour).Unix()),
			"of another generation":   claim("gen", 999),
			"of an unknown name":      claim("sub", "eve"),
			"of another kind":         claim("kind", "robot"),
			"the operator's":          claim("kind", "operator"),
			"of no kind":              claim("kind", ""),
			"of another use":          refresh.Text,
			"of no use":               claim("use", ""),
			"without its end":         good[:len(good)-1],
			"without half of it":      good[:len(good)/2],
			"without a signature":     head + "." + body + ".",
			"without a dot":           head + body + signature,
			"with a part too much":    good + ".x",
			"with another body":       head + "." + strings.ToUpper(body) + "." + signature,
			"with a body of another":  head + "." + strings.Split(refresh.Text, ".")[1] + "." + signature,
			"with an end too much":    good + "A",
			"nothing":                 "",
			"dots":                    "..",
			"6 kB of nonsense":        strings.Repeat("eyJ.", 1_500),
			"6 kB that begin rightly": good + strings.Repeat("A", 6_000),
		}

		for _, n := range f.Nodes {
			for what, token := range forged {
				wantTokenRefused(f, n, what, token, token == refresh.Text)
			}
			f.Want(f.DoOn(n, "GET", "/v2/a/tags/list", nil, "Authorization: Bearer "+good), 404, apierr.NameUnknown)
			wantHugeHeaderRefused(f, n)
		}
	})
}

// wantTokenRefused checks that a node refuses a token as an access token. If refreshes is false, it must refuse it as a
// refresh token too.
func wantTokenRefused(f *apitest.Fixture, n *apitest.Node, what, token string, refreshes bool) {
	f.Helper()
	for _, path := range []string{"/v2/", "/v2/a/tags/list"} {
		if got := f.DoOn(n, "GET", path, nil, "Authorization: Bearer "+token); got.StatusCode != 401 {
			f.Errorf("forged token (%s): GET %s = %d %s, want 401", what, path, got.StatusCode, got.Content)
		}
	}
	form := url.Values{"grant_type": {"refresh_token"}, "refresh_token": {token}}.Encode()
	got := f.DoOn(n, "POST", "/token", []byte(form), "Content-Type: application/x-www-form-urlencoded")
	if !refreshes && got.StatusCode != 401 && got.StatusCode != 400 {
		f.Errorf("forged refresh token (%s): got %d %s, want 400 or 401", what, got.StatusCode, got.Content)
	}
}

// wantHugeHeaderRefused sends a header of 1 MB. The server must answer 431 or close the connection.
func wantHugeHeaderRefused(f *apitest.Fixture, n *apitest.Node) {
	f.Helper()
	status, _ := sendRaw(f, n,
		"GET /v2/ HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer "+strings.Repeat("A", 1<<20)+"\r\n\r\n")
	if status != 431 && status != 0 {
		f.Errorf("status for a 1 MB header = %d, want 431 or a closed connection", status)
	}
}

// sendRaw sends a raw HTTP request to the node, and returns the response's status and text. The status is 0 if the
// connection ended without a response.
func sendRaw(f *apitest.Fixture, n *apitest.Node, request string) (int, string) {
	f.Helper()
	c, err := f.Net.Dial(f.Context(), n.Address())
	f.Must(c, err)
	defer func() { _ = c.Close() }()
	f.Must(nil, c.SetDeadline(time.Now().Add(20*time.Second)))
	go func() { _, _ = io.WriteString(c, request) }()
	resp, err := http.ReadResponse(bufio.NewReader(c), &http.Request{Method: strings.Fields(request + " x")[0]})
	if err != nil {
		return 0, err.Error()
	}
	defer func() { _ = resp.Body.Close() }()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	var head strings.Builder
	_ = resp.Header.Write(&head)
	return resp.StatusCode, head.String() + string(body)
}

// Passwords may contain unusual characters. Only the exact name and password are accepted.
func TestCredentialsWithUnusualCharactersMustMatchExactly(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 3, nil)
		f.User("root")

		right := map[string]string{
			"colons": ":a:b::c:", "spaces": " two words ", "unicode": "pässwörd-☃", "nul": "nul\x00in it",
			"long": strings.Repeat("x", 72), "quotes": `"'\"`,
		}
		for name, password := range right {
			hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
			f.Must(hash, err)
			f.Propose(fsm.PutPrincipal{Principal: fsm.Principal{Name: name, Password: hash}})
		}

		i := 0
		for name, password := range right {
			n := f.Nodes[i%3]
			i++
			f.Want(f.DoOn(n, "GET", "/v2/", nil, "Authorization: "+login(name, password)), 200, "")
			f.Want(f.DoOn(n, "GET", "/token", nil, "Authorization: "+login(name, password)), 200, "")
			form := url.Values{"grant_type": {"password"}, "username": {name}, "password": {password}}.Encode()
			f.Want(f.DoOn(n, "POST", "/token", []byte(form), "Content-Type: application/x-www-form-urlencoded"), 200, "")
		}

		wrong := []struct{ name, password string }{
			{"colons", "a:b::c:"}, {"colons", ":a:b::c"}, {"spaces", "two words"}, {"unicode", "password-☃"}, {"nul", "nul"},
			{"nul", "nulin it"},
			{"nul\x00", "nul\x00in it"}, {"long", strings.Repeat("x", 71)}, {"long", strings.Repeat("x", 73)},
			{"long", strings.Repeat("x", 10_000)},
			{strings.Repeat("long", 2500), "x"}, {"", ""}, {"", "root's-password"}, {"root", ""}, {"ROOT", "root's-password"},
			{"root ", "root's-password"},
			{"root\r\nX: y", "root's-password"}, {"\x00root", "root's-password"}, {"röot", "root's-password"}, {"anonymous", ""},
			{"operator", ""}, {"group:dev", ""}, {"<token>", "x"},
		}

		for i, x := range wrong {
			got := f.DoOn(f.Nodes[i%3], "GET", "/v2/", nil, "Authorization: "+login(x.name, x.password))
			if got.StatusCode != 401 && got.StatusCode != 429 {
				t.Errorf("login as %.30q with the password %.30q = %d %s, want 401 or 429",
					x.name, x.password, got.StatusCode, got.Content)
			}
			if len(x.password) > 4 && strings.Contains(string(got.Content), x.password) {
				t.Errorf("response to a failed login = %s, want it without the password", got.Content)
			}
		}
	})
}

// No spelling of a path gives access to a repository without permission.
func TestPathTraversalGrantsNoAccess(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 3, nil)
		const marker = "what-only-root-may-see"
		index := image.Index{Annotations: image.Note(marker)}.Build().Body
		f.User("root")
		f.User("alice", "push:team/**", "delete:team/**")
		root, alice := f.Basic("root"), f.Basic("alice")

		f.Want(f.Do("PUT", "/v2/secret/app/manifests/1", index, "Content-Type: "+oci.TypeOCIIndex, "Authorization: "+root),
			201, "")

		var targets []string
		for _, up := range []string{"..", "%2e%2e", ".%2e", "%2E.", "%252e%252e", "..;", "..%00", "%c0%ae%c0%ae"} {
			for _, slash := range []string{"/", "//", "%2f", "%2F", "%5c", "\\", "%252f", "/./"} {
				targets = append(targets, "/v2/team"+slash+up+slash+"secret/app/manifests/1",
					"/v2/team/x"+slash+up+slash+up+slash+"secret"+slash+"app/manifests/1")
			}
		}

		targets = append(targets,
			"//v2/secret/app/manifests/1", "/v2//secret/app/manifests/1", "/./v2/secret/app/manifests/1",
			"/v2/./secret/app/manifests/1", "/x/../v2/secret/app/manifests/1",
			"/api/v1/../../v2/secret/app/manifests/1", "/V2/secret/app/manifests/1", "/v2/SECRET/app/manifests/1",
			"/v2/secret%2Fapp/manifests/1", "/v2/secret/app%2Fmanifests/1",
			"/v2/secret/app/manifests/%31", "/v2/secret/app/manifests/1/", "/v2/secret/app/manifests/1?x=/v2/team/app",
			"/v2/secret/app/manifests/1;/v2/team/app/manifests/1",
			"/v2/team/app/manifests/1%00/../../secret/app/manifests/1",
			"/v2/team/app/blobs/uploads/../../../secret/app/manifests/1", "/relay/v2/secret/app/manifests/1", "/audit",
			"http://evil.example/v2/secret/app/manifests/1", "https://user:pass@"+f.Nodes[0].Address()+
				"/v2/secret/app/manifests/1", "*", "secret/app/manifests/1",
		)

		for i, target := range targets {
			for _, method := range []string{"GET", "HEAD", "PUT", "DELETE"} {
				for _, credentials := range []string{"", "Authorization: " + alice + "\r\n"} {
					status, said := sendRaw(f, f.Nodes[i%3], method+" "+target+" HTTP/1.1\r\nHost: x\r\n"+credentials+"Content-Type: "+
						oci.TypeOCIIndex+"\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}")
					if status >= 200 && status < 400 || status >= 500 || strings.Contains(said, marker) {
						t.Errorf("%s %s with the credentials %q = %d %s, want a 4xx that doesn't reveal the manifest",
							method, target, credentials, status, said)
					}
				}
			}
		}

		got := f.Want(f.Do("GET", "/v2/secret/app/manifests/1", nil, "Authorization: "+root), 200, "")
		if string(got.Content) != string(index) {
			t.Errorf("manifest after the path traversal attempts = %s, want it unchanged", got.Content)
		}
	})
}

// A repository may have the name of a route. Its permissions work like those of any other repository.
func TestRepositoriesNamedLikeRoutesHaveNormalPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 3, nil)
		f.User("root")

		odd := []string{
			"token/blobs", "v2/manifests", "v2", "token", "blobs/uploads", "tags/list", "a/manifests/b", "api/v1/access",
			"uploads", "referrers/x", "metrics", "healthz", "a/blobs/uploads/b",
		}
		for i, repo := range odd {
			name := fmt.Sprintf("u%d", i)
			f.User(name, "push:"+repo, "delete:"+repo)
			own, other := f.As(name), odd[(i+1)%len(odd)]
			n := f.Nodes[i%3]

			put := func(n *apitest.Node, repo string) apitest.Answer {
				return f.DoOn(n, "PUT", "/v2/"+repo+"/manifests/1", apitest.EmptyIndex(), "Content-Type: "+oci.TypeOCIIndex, own)
			}

			f.Want(put(n, repo), 201, "")
			f.Want(f.DoOn(f.Nodes[(i+1)%3], "GET", "/v2/"+repo+"/manifests/1", nil, own), 200, "")
			f.Want(f.DoOn(n, "GET", "/v2/"+repo+"/tags/list", nil, own), 200, "")

			f.Want(put(n, other), 403, apierr.Denied)
			f.Want(f.DoOn(n, "GET", "/v2/"+other+"/tags/list", nil, own), 403, apierr.Denied)

			var page struct{ Repositories []string }
			f.Must(nil, json.Unmarshal(f.Want(f.DoOn(n, "GET", "/v2/_catalog", nil, own), 200, "").Content, &page))
			if len(page.Repositories) != 1 || page.Repositories[0] != repo {
				t.Errorf("catalog of a user with access only to %s = %v, want only that repository", repo, page.Repositories)
			}
		}
	})
}

// Forged headers can't give a client more rights, or put a forwarded host into the challenge.
func TestForgedHeadersGrantNoAccess(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 3, nil)
		f.User("root")
		f.User("alice", "pull:team/**")
		alice := "Authorization: " + f.Basic("alice") + "\r\n"

		for i, headers := range []string{
			"X-Forwarded-User: root\r\n", "X-Remote-User: root\r\n", "X-Forwarded-For: 127.0.0.1\r\n",
			"X-Original-URL: /v2/team/app/tags/list\r\n", "X-Rewrite-URL: /v2/team/app/tags/list\r\n",
			"X-HTTP-Method-Override: DELETE\r\n", "Forwarded: for=127.0.0.1;host=x;proto=https\r\n", "X-Pier-Peer: node-1\r\n",
			httpguard.HeaderVersion + ": 1\r\n", "Cookie: user=root\r\n",
			"Proxy-Authorization: " + f.Basic("root") + "\r\n", "Authorization : " + f.Basic("root") + "\r\n",
			"authorization: " + f.Basic("root") + "\r\n",
		} {
			status, said := sendRaw(f, f.Nodes[i%3],
				"DELETE /v2/other/manifests/1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"+alice+headers+"\r\n")
			if status != 403 && status != 400 {
				t.Errorf("DELETE with the forged headers %q = %d %s, want 400 or 403", headers, status, said)
			}
		}

		for _, host := range []string{
			"evil.example", "a b", "x\"y", "x\\y", "x,y", "[::1", "x/y?z", "<script>", strings.Repeat("x", 5000), "",
		} {
			for _, target := range []string{"/v2/", "http://" + strings.NewReplacer(" ", "", "\"", "").Replace(host) + "/v2/"} {
				status, said := sendRaw(f, f.Nodes[0], "GET "+target+" HTTP/1.1\r\nHost: "+host+
					"\r\nX-Forwarded-Host: forwarded.example\r\nX-Forwarded-Proto: gopher\r\nConnection: close\r\n\r\n")
				challenge, _, _ := strings.Cut(said[max(0, strings.Index(said, "Www-Authenticate")):], "\r\n")
				if status != 401 && status != 400 || status == 401 && (strings.Count(challenge, `"`) != 4 ||
					strings.Contains(said, "forwarded.example") || strings.Contains(said, "gopher")) {
					t.Errorf("GET %s with the host %.40q = %d %s, want 400, or a well-formed challenge without forwarded values",
						target, host, status, said)
				}
			}
		}
	})
}

// A browser adds a stored password to requests of any web page. Changes that another site requests are rejected. Reads
// are allowed, because the other site can't see the answer.
func TestCrossSiteWritesAreRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		f.User("bob", "push:team/**")
		order := `{"name":"mallory","password":"a password of hers"}`

		for i, from := range []string{
			"Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site", "Origin: https://evil.example", "Origin: null",
		} {
			for path, own := range map[string]string{
				"/api/v1/access/user/add": f.Basic("root"), "/v2/team/app/blobs/uploads/": f.Basic("bob"),
			} {
				f.Want(f.Do("POST", path, order, "Authorization: "+own, from), 403, apierr.Denied)
			}
			// This request must not count as a password guess, which would rate-limit bob.
			f.Want(f.Do("POST", "/token", "grant_type=password&username=bob&password=guess", from,
				"Content-Type: application/x-www-form-urlencoded"), 403, apierr.Denied)
			if i < 2 {
				f.Want(f.Do("GET", "/v2/", nil, f.As("bob"), from), 200, "")
			}
		}

		token := "Authorization: Bearer " + f.Token(f.Nodes[0], "bob", "repository:team/app:pull,push")
		f.Want(f.Do("POST", "/v2/team/app/blobs/uploads/", nil, token, "Sec-Fetch-Site: cross-site"), 202, "")
		f.Want(f.Do("POST", "/api/v1/access/user/add", order, f.As("root"),
			"Sec-Fetch-Site: same-origin"), 200, "")
	})
}

// Browsers use the media type of the manifest. A manifest that claims to be HTML must not run scripts with the
// visitor's certificate or stored password.
func TestManifestsAreSandboxedInBrowsers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 3, nil)
		f.User("root")
		f.User("eve", "push:eve/**")
		page := []byte(`{"x":"<script>fetch('/api/v1/access/grant',{method:'POST'})</script>"}`)
		pushed := f.Want(f.Do("PUT", "/v2/eve/app/manifests/1", page, "Content-Type: text/html",
			f.As("eve")), 201, "")
		for _, n := range f.Nodes {
			for _, reference := range []string{"1", pushed.Header.Get("Docker-Content-Digest")} {
				got := f.Want(f.DoOn(n, "GET", "/v2/eve/app/manifests/"+reference, nil, f.As("root")), 200, "")
				if policy := got.Header.Get("Content-Security-Policy"); !strings.Contains(policy, "sandbox") ||
					strings.Contains(policy, "allow") {
					t.Errorf("manifest %s has the Content-Security-Policy %q, want a sandbox without exceptions", reference, policy)
				}
			}
		}
	})
}

// Browsers must not render a blob as HTML when an administrator downloads it through the backup API.
func TestBackupBlobsAreNotServedAsHTML(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		f.User("eve", "push:eve/**")
		page := []byte("<html><script>fetch('/api/v1/access/grant',{method:'POST'})</script>")
		d := digest.FromBytes(page).String()
		f.Want(f.Do("POST", "/v2/eve/app/blobs/uploads/?digest="+d, page, f.As("eve")), 201, "")
		got := f.Want(f.Do("GET", "/api/v1/backup/blobs/"+d, nil, f.As("root")), 200, "")
		f.WantHeader(got, "Content-Type: application/octet-stream", "X-Content-Type-Options: nosniff")
	})
}

// A registry that requires no login from its own machine must reject requests that other web sites make through a
// browser on that machine, even after DNS rebinding.
func TestOpenRegistryRejectsCrossSiteRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) { c.Access.Names = func() []string { return []string{"known.example"} } })
		const browser = "User-Agent: Mozilla/5.0 (X11; Linux x86_64)\r\n"

		for _, x := range []struct {
			method, path, host, headers string
			want                        int
		}{
			{"POST", "/v2/a/blobs/uploads/", "127.0.0.1:5000", browser + "Sec-Fetch-Site: cross-site\r\n", 403},
			{"POST", "/v2/a/blobs/uploads/", "127.0.0.1:5000", browser + "Origin: https://evil.example\r\n", 403},
			{"POST", "/v2/a/blobs/uploads/", "evil.example:5000", browser + "Origin: http://evil.example:5000\r\n", 403},
			{"GET", "/v2/_catalog", "evil.example:5000", browser, 403},
			{"GET", "/metrics", "evil.example:5000", browser, 403},
			{"GET", "/v2/_catalog", "localhost.evil.example", browser, 403},
			{"GET", "/api/v1/cluster/status", "evil.example:5000", browser, 403},
			// Docker's User-Agent header must not bypass the check, because web pages can set it too.
			{"GET", "/v2/_catalog", "evil.example:5000", "User-Agent: docker/29.1\r\n", 403},
			{"GET", "/v2/_catalog", "known.example:5000", "", 200},
			{"GET", "/v2/_catalog", "LocalHost:5000", browser, 200},
			{"GET", "/v2/_catalog", "pier.localhost", browser, 200},
			{"GET", "/v2/_catalog", "[::1]:5000", browser + "Sec-Fetch-Site: none\r\n", 200},
			{"GET", "/v2/_catalog", "127.0.0.1", browser, 200},
			{"GET", "/v2/_catalog", "registry.lan:5000", "User-Agent: docker/29.1\r\n", 200},
			{"POST", "/v2/a/blobs/uploads/", "registry.lan:5000", "", 202},
		} {
			status, said := sendRaw(f, f.Nodes[0],
				x.method+" "+x.path+" HTTP/1.1\r\nHost: "+x.host+"\r\n"+x.headers+"Content-Length: 0\r\nConnection: close\r\n\r\n")
			if status != x.want {
				t.Errorf("%s %s with the host %s and the headers %q = %d %s, want %d",
					x.method, x.path, x.host, x.headers, status, said, x.want)
			}
		}
	})
}
