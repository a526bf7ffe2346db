package api

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/crypto/bcrypt"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/image"
)

const (
	fuzzPassword = "alice's-password"
	fuzzMarker   = "what-only-root-may-see"
)

// fuzzNode starts one node. Its users are root and alice, who can push to team/** and pull public/**. It has an image
// in each of team/app, public/x and secret/app.
func fuzzNode(t testing.TB) (*apitest.Node, *auth.Keys) {
	t.Helper()

	f := apitest.WithAccess(t, 1, nil)
	n := f.Nodes[0]
	hash, err := bcrypt.GenerateFromPassword([]byte(fuzzPassword), bcrypt.MinCost)
	f.Must(hash, err)

	index := image.Index{Annotations: image.Note(fuzzMarker)}.Build().Body
	for _, c := range []fsm.Command{
		fsm.PutPrincipal{Principal: fsm.Principal{Name: "root"}},
		fsm.PutPrincipal{Principal: fsm.Principal{Name: "alice", Password: hash}},
		fsm.PutGrant{Grant: fsm.Grant{Subject: "alice", Right: "push", Pattern: "team/**"}},
		fsm.PutGrant{Grant: fsm.Grant{Subject: "alice", Right: "delete", Pattern: "team/**"}},
		fsm.PutGrant{Grant: fsm.Grant{Subject: "anonymous", Right: "pull", Pattern: "public/**"}},
		fsm.PutManifest{Repo: "secret/app", Digest: digest.FromBytes(
			index), MediaType: oci.TypeOCIIndex, Body: index, Tags: []oci.Tag{"1", fuzzMarker}},
		fsm.PutManifest{Repo: "team/app", Digest: digest.FromBytes(
			apitest.EmptyIndex()), MediaType: oci.TypeOCIIndex, Body: apitest.EmptyIndex(), Tags: []oci.Tag{"1"}},
		fsm.PutManifest{Repo: "public/x", Digest: digest.FromBytes(
			apitest.EmptyIndex()), MediaType: oci.TypeOCIIndex, Body: apitest.EmptyIndex(), Tags: []oci.Tag{"1"}},
	} {
		f.Must(n.Log.Propose(f.Context(), c))
	}

	return n, n.Config.Access.Keys()
}

// FuzzAuthorization checks that no Authorization header without a valid password or token is accepted, and that no
// answer repeats the header.
func FuzzAuthorization(f *testing.F) {
	n, keys := fuzzNode(f)
	now, err := n.Access.Snapshot()
	if err != nil {
		f.Fatal(err)
	}

	alice, _ := now.Permissions.Active("alice", time.Now())
	token, err := keys.Issue(auth.UseAccess, alice, nil, time.Now(), time.Hour)
	if err != nil {
		f.Fatal(err)
	}

	right := "Basic " + base64.StdEncoding.EncodeToString([]byte("alice:"+fuzzPassword))
	f.Add(right)
	f.Add("Bearer " + token.Text)

	f.Fuzz(func(t *testing.T, header string) {
		r := httptest.NewRequest("GET", "http://x/v2/", nil)
		r.Header["Authorization"] = []string{header}
		x, r := request.New(httptest.NewRecorder(), r, time.Minute, false)
		_, err := n.Access.Authorize(x, r, httpguard.Permission{Need: httpguard.Login})
		c := x.Caller

		scheme, value, _ := strings.Cut(strings.TrimSpace(header), " ")
		switch {
		case err != nil:
			answer := apierr.From(err)
			if answer.Status >= 500 || len(value) > 12 && strings.Contains(answer.Message, value) {
				t.Errorf("the header %q caused the error %v, want a client error that doesn't repeat the header", header, err)
			}
		case strings.EqualFold(scheme, "bearer"):
			if was, err := keys.Verify(auth.UseAccess, strings.TrimSpace(value), time.Now()); err != nil ||
				was.Name != "alice" || c.Name != "alice" {
				t.Errorf("the header %q authenticated %+v, want only alice's valid token to be accepted", header, c)
			}
		default:
			// Pier deliberately accepts base64 with any padding, with spaces, and with a newline after the password.
			said, _ := base64.RawStdEncoding.DecodeString(strings.NewReplacer("=", "", " ", "").Replace(value))
			if c.Name != "alice" || strings.TrimRight(string(said), "\r\n") != "alice:"+fuzzPassword {
				t.Errorf("the header %q authenticated %+v, want only alice's password to be accepted", header, c)
			}
		}
	})
}

// FuzzRequest checks that no request, with any credentials, reads or changes anything without permission.
func FuzzRequest(f *testing.F) {
	n, keys := fuzzNode(f)
	now, err := n.Access.Snapshot()
	if err != nil {
		f.Fatal(err)
	}

	alice, _ := now.Permissions.Active("alice", time.Now())
	token, err := keys.Issue(auth.UseAccess, alice, []auth.Scope{{
		Type: "repository", Name: "team/app", Actions: []string{"pull", "push", "delete"},
	}}, time.Now(), 24*time.Hour)
	if err != nil {
		f.Fatal(err)
	}

	credentials := []string{
		"", "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("alice:"+fuzzPassword)) + "\r\n",
		"Authorization: Bearer " + token.Text + "\r\n", "Authorization: Bearer x\r\n",
	}
	handler := n.API.Handler()

	f.Fuzz(func(t *testing.T, method, target, host, headers string, who uint8) {
		raw := method + " " + target + " HTTP/1.1\r\nHost: " + host + "\r\n" + credentials[int(who)%len(credentials)] +
			headers + "\r\n\r\n{}"
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(raw)))
		if err != nil {
			return
		}

		r.RemoteAddr = "192.0.2.1:5"
		w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
		serveAborting(handler, w, r)
		got := w.Result()

		if got.StatusCode >= 500 && got.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("the request %q got %d %s, want no server error other than 503", raw, got.StatusCode, w.Body)
		}

		var said bytes.Buffer
		_ = got.Header.Write(&said)
		said.Write(w.Body.Bytes())
		if strings.Contains(said.String(), fuzzMarker) && !strings.Contains(raw, fuzzMarker) {
			t.Errorf("the request %q revealed the private repository: %s", raw, said.String())
		}
		if challenge := got.Header.Get("WWW-Authenticate"); strings.ContainsAny(challenge, "\r\n") {
			t.Errorf("the request %q got a challenge with a line break: %q", raw, challenge)
		}

		repos, _, err := n.State.Repositories("", "", 100)
		if err != nil {
			t.Fatal(err)
		}
		tags, _, err := n.State.Tags("secret/app", "", 10)
		if err != nil || !slices.Equal(tags, []oci.Tag{"1", fuzzMarker}) {
			t.Errorf("after the request %q: the tags of secret/app are %v, %v, want them unchanged", raw, tags, err)
		}

		for _, repo := range repos {
			if repo != "secret/app" && repo != "public/x" && !strings.HasPrefix(string(repo), "team/") {
				t.Errorf("the request %q created the repository %s without permission", raw, repo)
			}
		}
		if who%4 == 0 || who%4 == 3 {
			if tags, _, err := n.State.Tags("public/x", "", 10); err != nil || len(tags) != 1 {
				t.Errorf("after the request %q: the tags of public/x are %v, %v, want one tag", raw, tags, err)
			}
		}
	})
}

// deadlineRecorder is a ResponseRecorder that accepts deadlines and ignores them.
type deadlineRecorder struct{ *httptest.ResponseRecorder }

func (*deadlineRecorder) SetReadDeadline(time.Time) error { return nil }

func (*deadlineRecorder) SetWriteDeadline(time.Time) error { return nil }

// serveAborting serves a request and recovers from http.ErrAbortHandler, as a server does.
func serveAborting(h http.Handler, w http.ResponseWriter, r *http.Request) {
	defer func() {
		if v := recover(); v != nil && v != http.ErrAbortHandler {
			panic(v)
		}
	}()
	h.ServeHTTP(w, r)
	_, _ = io.Copy(io.Discard, r.Body)
}
