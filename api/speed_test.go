package api_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/cosign"
	"pier/test/kit/image"
)

// discardWriter is a ResponseWriter that counts the body's bytes and discards them.
type discardWriter struct {
	header http.Header
	status int
	body   int64
}

func (v *discardWriter) Header() http.Header { return v.header }

func (v *discardWriter) WriteHeader(status int) { v.status = status }

func (v *discardWriter) SetWriteDeadline(time.Time) error { return nil }

func (v *discardWriter) Write(p []byte) (int, error) {
	v.body += int64(len(p))
	return len(p), nil
}

// ReadFrom counts a file's bytes and doesn't read them, like sendfile.
func (v *discardWriter) ReadFrom(src io.Reader) (int64, error) {
	l, ok := src.(*io.LimitedReader)
	if !ok {
		return 0, fmt.Errorf("ReadFrom got a %T, want an *io.LimitedReader", src)
	}
	n := l.N
	l.N = 0
	v.body += n
	return n, nil
}

// BenchmarkPull measures the handler's time for a pull of 4 KiB, without a network connection. It pulls from a registry
// without authentication, and with a token from a registry with 10,000 grants.
func BenchmarkPull(b *testing.B) {
	const path = "team5/a/b/app-7"
	content := apitest.RandomBytes(4 << 10)

	for _, closed := range []bool{false, true} {
		b.Run(map[bool]string{false: "open", true: "closed"}[closed], func(b *testing.B) {
			f := apitest.WithAccess(b, 1, nil)
			n := f.Nodes[0]

			r, err := http.NewRequestWithContext(b.Context(), "GET",
				"/v2/"+path+"/blobs/"+f.PushBlob(n, path, content).String(), nil)
			f.Must(r, err)
			r.Host, r.RemoteAddr = "registry.lan", "192.0.2.1:40000"

			if closed {
				f.User("root")
				addRobots(f, 100, 100)
				f.User("puller", "pull:team5/**/app-*")
				r.Header.Set("Authorization", "Bearer "+f.Token(n, "puller", "repository:"+path+":pull"))
			}

			h := n.API.Handler()
			b.ReportAllocs()
			for b.Loop() {
				w := &discardWriter{header: http.Header{}}
				h.ServeHTTP(w, r)
				if w.status != http.StatusOK || w.body != int64(len(content)) {
					b.Fatalf("pull = status %d with %d bytes, want 200 with %d", w.status, w.body, len(content))
				}
			}
		})
	}
}

// addRobots makes robots with grants on repositories of their own.
func addRobots(f *apitest.Fixture, robots, grants int) {
	f.Helper()
	for i := range robots {
		a := fsm.PutPrincipal{Principal: fsm.Principal{Name: fmt.Sprintf("robot%d", i), Robot: true}}
		for j := range grants {
			a.Grants = append(a.Grants,
				fsm.Grant{Subject: a.Principal.Name, Right: "push", Pattern: fmt.Sprintf("group%d/**/app-%d*", i, j)})
		}
		f.Propose(a)
	}
}

// BenchmarkPage measures the rendering of two web pages, without a network connection. One lists the newest 50 tags of
// a repository, each with three platforms. The other searches a million tags in 1,000 repositories and finds nothing.
func BenchmarkPage(b *testing.B) {
	f := apitest.WithPages(b, 1, nil)
	n := f.Nodes[0]
	config := []byte(`{"os":"linux","architecture":"amd64"}`)
	f.PushBlob(n, "team/app", config)

	for i := range 200 {
		var parts []v1.Descriptor
		for _, arch := range []string{"amd64", "arm64", "arm"} {
			m := apitest.Image(fmt.Sprintf(`,"annotations":{"a":"%s%d"}`, arch, i), config)
			f.Want(f.Do("PUT", "/v2/team/app/manifests/"+digest.FromBytes(m).String(), m, "Content-Type: "+oci.TypeOCIManifest),
				201, "")
			part := image.Describe(oci.TypeOCIManifest, m)
			part.Platform = &v1.Platform{OS: "linux", Architecture: arch}
			parts = append(parts, part)
		}

		index := image.Index{Manifests: parts}.Build().Body
		f.Want(f.Do("PUT", fmt.Sprintf("/v2/team/app/manifests/1.%d", i), index, "Content-Type: "+oci.TypeOCIIndex), 201, "")
	}

	addMillionTags(f, n, config)
	for name, path := range map[string]string{"tags": "/team/app", "search": "/?q=nothing", "repositories": "/"} {
		b.Run(name, func(b *testing.B) {
			r, err := http.NewRequestWithContext(b.Context(), "GET", path, nil)
			f.Must(r, err)
			r.Host, r.RemoteAddr = "registry.lan", "192.0.2.1:40000"

			h := n.API.Handler()
			b.ReportAllocs()
			for b.Loop() {
				w := &discardWriter{header: http.Header{}}
				if h.ServeHTTP(w, r); w.status != http.StatusOK {
					b.Fatalf("status of GET %s = %d, want 200", path, w.status)
				}
			}
		})
	}
}

// addMillionTags adds 1,000 repositories with 1,000 tags each, whose images have a configuration.
func addMillionTags(f *apitest.Fixture, n *apitest.Node, config []byte) {
	f.Helper()

	for r := range 1000 {
		repo := oci.Repo(fmt.Sprintf("group/app-%d", r))
		commands := []fsm.Command{fsm.LinkBlob{
			Repo: repo, Digest: digest.FromBytes(config), Size: int64(len(config)), Origin: n.ID,
		}}

		for m := range 10 {
			body := apitest.Image(fmt.Sprintf(`,"annotations":{"a":"%d"}`, m), config)
			put := fsm.PutManifest{Repo: repo, Digest: digest.FromBytes(body), MediaType: oci.TypeOCIManifest, Body: body}
			for t := range 100 {
				put.Tags = append(put.Tags, oci.Tag(fmt.Sprintf("%d.%d", m, t)))
			}
			commands = append(commands, put)
		}

		// Apply the commands as a batch, because one transaction is faster than one for each command.
		var logs []*raft.Log
		for _, c := range commands {
			data, err := fsm.Encode(fsm.CommandID{}, c)
			f.Must(data, err)
			logs = append(logs, &raft.Log{Index: n.Log.NextIndex(), Term: 1, Type: raft.LogCommand, Data: data})
		}
		n.State.ApplyBatch(logs)
	}
}

// BenchmarkSignedPull measures what a signature policy adds to pulling a manifest by tag over a real connection. The
// caller may only pull. The benchmark runs without a policy, and with a policy for each of the two signature formats.
func BenchmarkSignedPull(b *testing.B) {
	for _, name := range []string{"no-policy", "bundle", "tag"} {
		b.Run(name, func(b *testing.B) {
			f := apitest.WithAccess(b, 1, nil)
			key, d := cosign.NewKey(), f.PushArtifact("prod/app", apitest.Runnable("1"))
			f.Propose(fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindSigner, Name: "release", Body: []byte(key.Public())}})
			if name == "tag" {
				f.PushArtifact("prod/app", key.SignWithTag(d))
			} else {
				f.PushArtifact("prod/app", key.Sign(d))
			}

			if name != "no-policy" {
				f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "prod/**", Signers: []string{"release"}}})
			}
			f.User("root")
			f.User("puller", "pull:prod/**")

			// Use a real server, because the fixture's simulated network adds latency.
			server := httptest.NewServer(f.Nodes[0].API.Handler())
			defer server.Close()
			r, err := http.NewRequestWithContext(b.Context(), "GET", server.URL+"/v2/prod/app/manifests/1", nil)
			f.Must(r, err)
			r.Header.Set("Authorization", "Bearer "+f.Token(f.Nodes[0], "puller", "repository:prod/app:pull"))

			b.ReportAllocs()
			for b.Loop() {
				resp, err := server.Client().Do(r)
				if err != nil || resp.StatusCode != http.StatusOK {
					b.Fatalf("manifest pull = %v, %v, want 200", resp, err)
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				_ = resp.Body.Close()
			}
		})
	}
}
