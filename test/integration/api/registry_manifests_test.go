package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// replacingLog deletes a blob and uploads it again before it applies the first command.
type replacingLog struct {
	*apitest.Log
	once sync.Once
	blob fsm.LinkBlob
	came int
}

func (l *replacingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	l.came++
	l.once.Do(func() {
		_, _ = l.Log.Propose(ctx, fsm.DeleteBlob{Repo: l.blob.Repo, Digest: l.blob.Digest})
		_, _ = l.Log.Propose(ctx, l.blob)
	})
	return l.Log.Propose(ctx, cmd)
}

func TestPushIsRetriedIfABlobIsReplacedMeanwhile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n, layer := f.Nodes[0], []byte("layer")
		blob := fsm.LinkBlob{Repo: "a", Digest: f.PushBlob(n, "a", layer), Size: int64(len(layer)), Origin: n.Config.ID}
		log := &replacingLog{Log: n.Log, blob: blob}
		n.UseLog(log)
		f.Want(f.Do("PUT", "/v2/a/manifests/x", apitest.Image("", layer), apitest.TypeManifest), 201, "")
		if log.came != 2 {
			t.Errorf("the manifest was proposed %d times, want 2", log.came)
		}
	})
}

func TestPushedManifestIsPulledUnchanged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d, body := f.PushImage(f.Nodes[0], "a/b", "latest", `,"unknown":{"x":[1, 2]}`)
		for _, ref := range []string{"latest", d.String()} {
			path := "/v2/a/b/manifests/" + ref
			got := f.Want(f.Do("GET", path, nil), 200, "")
			if !bytes.Equal(got.Content, body) {
				t.Errorf("the manifest pulled as %s differs from the pushed one", ref)
			}
			cache := "public, max-age=31536000, immutable"
			if ref == "latest" {
				cache = "no-cache"
			}
			f.WantHeader(got, apitest.TypeManifest, "Docker-Content-Digest: "+d.String(), `ETag: "`+d.String()+`"`,
				fmt.Sprintf("Content-Length: %d", len(body)), "Cache-Control: "+cache, "Warning: ", "Content-Encoding: ")
			head := f.Want(f.Do("HEAD", path, nil), 200, "")
			f.WantHeader(head, apitest.TypeManifest, fmt.Sprintf("Content-Length: %d", len(body)),
				"Docker-Content-Digest: "+d.String())
			f.Want(f.Do("GET", path, nil, `If-None-Match: "`+d.String()+`"`), 304, "")
		}
		put := f.Do("PUT", "/v2/a/b/manifests/again", body, apitest.TypeManifest+"; charset=utf-8")
		f.WantHeader(f.Want(put, 201, ""), "Location: /v2/a/b/manifests/"+d.String(), "Docker-Content-Digest: "+d.String(),
			"OCI-Subject: ", "OCI-Tag: ")
		f.WantHeader(f.Do("HEAD", "/v2/a/b/manifests/again", nil), apitest.TypeManifest)

		for _, ref := range []string{"none", apitest.SomeDigest, ".INVALID"} {
			for _, repo := range []string{"a/b", "none"} {
				f.Want(f.Do("GET", "/v2/"+repo+"/manifests/"+ref, nil), 404, apierr.ManifestUnknown)
				f.Want(f.Do("HEAD", "/v2/"+repo+"/manifests/"+ref, nil), 404, "")
				f.Want(f.Do("DELETE", "/v2/"+repo+"/manifests/"+ref, nil), 404, apierr.ManifestUnknown)
			}
		}
	})
}

func TestPushByDigestSetsTheRequestedTags(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		_, body := f.PushImage(f.Nodes[0], "a", "first", "")

		for _, alg := range []digest.Algorithm{digest.SHA256, digest.SHA512} {
			d := alg.FromBytes(body)
			query := url.Values{}
			var tags []string
			for i := range 12 {
				tag := fmt.Sprintf("%s-%02d", alg, i)
				tags = append(tags, tag)
				query.Add("tag", tag)
			}

			got := f.Want(f.Do("PUT", "/v2/a/manifests/"+d.String()+"?"+query.Encode(), body, apitest.TypeManifest), 201, "")
			f.WantHeader(got, "OCI-Tag: "+strings.Join(tags, "|"), "Docker-Content-Digest: "+d.String())
			f.WantHeader(f.Do("HEAD", "/v2/a/manifests/"+tags[11], nil), "Docker-Content-Digest: "+d.String())

			f.Want(f.Do("PUT", "/v2/a/manifests/"+d.String()+"?tag=ok&tag=.bad", body, apitest.TypeManifest), 400,
				apierr.TagInvalid)
			f.Want(f.Do("PUT", "/v2/a/manifests/"+d.String()+"?tag=t"+strings.Repeat("&tag=t", 100), body, apitest.TypeManifest),
				414,
				apierr.TagInvalid)
		}

		f.Want(f.Do("HEAD", "/v2/a/manifests/ok", nil), 404, "")
	})
}

func TestInvalidManifestRequestsAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		f.PushImage(f.Nodes[0], "a", "ok", "")

		config, layer, absent := []byte("{}"), []byte("layer of a"), []byte("never pushed")
		good := string(apitest.Image("", config, layer))
		wrongSize := strings.Replace(good, `"size":10`, `"size":11`, 1)
		index := func(d string) string {
			return fmt.Sprintf(`{"schemaVersion":2,"manifests":[{"mediaType":%q,"digest":%q,"size":2}]}`, oci.TypeOCIManifest, d)
		}

		for name, c := range map[string]struct {
			ref, body, mediaType string
			status               int
			code                 string
		}{
			"not JSON":      {"t", "hello", oci.TypeOCIManifest, 400, apierr.ManifestInvalid},
			"nothing":       {"t", "", oci.TypeOCIManifest, 400, apierr.ManifestInvalid},
			"not an object": {"t", "[]", oci.TypeOCIManifest, 400, apierr.ManifestInvalid},
			"lies":          {"t", good, oci.TypeOCIIndex, 400, apierr.ManifestInvalid},
			"twice a key": {"t", good[:len(good)-1] + `,"schemaVersion":2}`, oci.TypeOCIManifest, 400,
				apierr.ManifestInvalid},
			"deep": {"t", good[:len(good)-1] + `,"x":` + strings.Repeat("[", 10000) + strings.Repeat("]",
				10000) + "}", oci.TypeOCIManifest, 400, apierr.ManifestInvalid},
			"deep, cut short": {"t", `{"x":` + strings.Repeat(`{"a":`, 100000), oci.TypeOCIManifest, 400,
				apierr.ManifestInvalid},
			"no media type":    {"t", `{"schemaVersion":2}`, "", 400, apierr.ManifestInvalid},
			"broken, no type":  {"t", `{"config":5}`, "", 400, apierr.ManifestInvalid},
			"broken, own type": {"t", `{"mediaType":"` + oci.TypeOCIManifest + `","config":5}`, "", 400, apierr.ManifestInvalid},
			"broken, lies": {"t", `{"mediaType":"` + oci.TypeOCIManifest + `","config":5}`, "application/x", 400,
				apierr.ManifestInvalid},
			"missing layer": {"t", string(apitest.Image("", config, absent)), oci.TypeOCIManifest, 400,
				apierr.ManifestBlobUnknown},
			"missing child":  {"t", index(apitest.SomeDigest), oci.TypeOCIIndex, 400, apierr.ManifestBlobUnknown},
			"another size":   {"t", wrongSize, oci.TypeOCIManifest, 400, apierr.SizeInvalid},
			"another digest": {apitest.SomeDigest, good, oci.TypeOCIManifest, 400, apierr.DigestInvalid},
			"short digest":   {"sha256:baddigeststring", good, oci.TypeOCIManifest, 400, apierr.DigestInvalid},
			"bad tag":        {"-t", good, oci.TypeOCIManifest, 400, apierr.TagInvalid},
			"long tag":       {strings.Repeat("t", 129), good, oci.TypeOCIManifest, 400, apierr.TagInvalid},
		} {
			if got := f.Do("PUT", "/v2/a/manifests/"+c.ref, c.body, "Content-Type: "+c.mediaType); got.StatusCode != c.status ||
				got.Code() != c.code {
				t.Errorf("push of an invalid manifest (%s) = %d %s, want %d %s",
					name, got.StatusCode, got.Content, c.status, c.code)
			}
		}

		got := f.Do("PUT", "/v2/a/manifests/t", apitest.Image("", config, absent), apitest.TypeManifest)
		if !bytes.Contains(got.Content, []byte(digest.FromBytes(absent))) {
			t.Errorf("pushing a manifest with a missing layer returned %s, want the error to name the layer's digest",
				got.Content)
		}

		f.Want(f.Do("GET", "/v2/a/manifests/t", nil), 404, apierr.ManifestUnknown)
	})
}

func TestManifestSizeLimitIsEnforced(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		config := []byte("{}")
		f.PushBlob(f.Nodes[0], "a", config)

		sized := func(n int) []byte {
			bare := apitest.Image(`,"annotations":{"x":""}`, config)
			return apitest.Image(`,"annotations":{"x":"`+strings.Repeat("y", n-len(bare))+`"}`, config)
		}

		f.Want(f.Do("PUT", "/v2/a/manifests/max", sized(oci.MaxManifest), apitest.TypeManifest), 201, "")
		f.Want(f.Do("PUT", "/v2/a/manifests/over", sized(oci.MaxManifest+1), apitest.TypeManifest), 413,
			apierr.ManifestInvalid)
		f.Want(f.Do("PUT", "/v2/a/manifests/over", io.MultiReader(bytes.NewReader(sized(5<<20))), apitest.TypeManifest), 413,
			apierr.ManifestInvalid)
		f.Want(f.Do("PUT", "/v2/a/manifests/stream", io.MultiReader(bytes.NewReader(sized(5<<10))), apitest.TypeManifest),
			201, "")

		if got := f.Do("GET", "/v2/a/manifests/max", nil); len(got.Content) != oci.MaxManifest {
			t.Errorf("the largest manifest comes back with %d bytes, want %d", len(got.Content), oci.MaxManifest)
		}
	})
}

func TestConditionalManifestRequestsAreHonored(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		old, body := f.PushImage(f.Nodes[0], "a", "t", "")
		next := apitest.Image(`,"annotations":{"n":"2"}`, []byte("{}"), []byte("layer of a"))

		put := func(ref string, body []byte, header string) apitest.Answer {
			return f.Do("PUT", "/v2/a/manifests/"+ref, body, apitest.TypeManifest, header)
		}

		f.Want(put("t", next, "If-None-Match: *"), 412, apierr.PreconditionFailed)
		f.Want(put("t", next, `If-None-Match: "`+old.String()+`"`), 412, apierr.PreconditionFailed)
		f.Want(put("t", next, `If-Match: "`+apitest.SomeDigest+`"`), 412, apierr.PreconditionFailed)
		f.Want(put("u", next, "If-Match: *"), 412, apierr.PreconditionFailed)
		f.WantHeader(f.Do("HEAD", "/v2/a/manifests/t", nil), "Docker-Content-Digest: "+old.String())

		f.Want(put("t", next, `If-Match: "x", "`+old.String()+`"`), 201, "")
		f.Want(put("t", body, "If-Match: *"), 201, "")

		f.Want(put("u", body, "If-None-Match: *"), 201, "")
		f.Want(put("u", body, "If-None-Match: *"), 412, apierr.PreconditionFailed)
		f.Want(put(old.String(), body, "If-None-Match: *"), 412, apierr.PreconditionFailed)
		f.Want(put("t", next, `If-None-Match: "other"`), 201, "")
	})
}

func TestManifestsCanBeDeleted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d, body := f.PushImage(f.Nodes[0], "a", "x", "")
		for _, tag := range []string{"y", "z"} {
			f.Want(f.Do("PUT", "/v2/a/manifests/"+tag, body, apitest.TypeManifest), 201, "")
		}
		f.Want(f.Do("DELETE", "/v2/a/manifests/x", nil), 202, "")
		f.Want(f.Do("DELETE", "/v2/a/manifests/x", nil), 404, apierr.ManifestUnknown)
		f.Want(f.Do("GET", "/v2/a/manifests/"+d.String(), nil), 200, "")
		f.Want(f.Do("DELETE", "/v2/a/manifests/"+d.String(), nil), 202, "")
		for _, ref := range []string{"y", "z", d.String()} {
			f.Want(f.Do("GET", "/v2/a/manifests/"+ref, nil), 404, apierr.ManifestUnknown)
		}
	})
}

// A node with an outdated state gets the latest one before it answers that something is missing.
func TestLaggingNodeCatchesUpBeforeReportingAMissingManifest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		late := f.Nodes[1]
		late.Log.Lag()
		d, body := f.PushImage(f.Nodes[0], "a", "t", "")
		f.Want(f.DoOn(late, "GET", "/v2/a/manifests/"+d.String(), nil), 200, "")
		config, layer := []byte("{}"), []byte("another")
		f.PushBlob(f.Nodes[0], "b", config)
		f.PushBlob(f.Nodes[0], "b", layer)
		f.Want(f.DoOn(late, "PUT", "/v2/b/manifests/t", apitest.Image("", config, layer), apitest.TypeManifest), 201, "")

		late.Log.SetAlone(true)
		f.Want(f.Do("DELETE", "/v2/a/manifests/t", nil), 202, "")
		f.Want(f.DoOn(late, "GET", "/v2/a/manifests/t", nil), 503, apierr.Unavailable)

		// On the operator's word, the node serves tags and lists from its own state with a Warning. It answers 503 to writes
		// and for references that it doesn't know.
		late.Log.ServeStale()
		got := f.Want(f.DoOn(late, "GET", "/v2/a/manifests/t", nil), 200, "")
		if w := got.Header.Get("Warning"); !strings.HasPrefix(w, `299 - "`) || !bytes.Equal(got.Content, body) {
			t.Errorf("a pull without a quorum got the Warning %q and the body %s, want a 299 warning and the manifest",
				w, got.Content)
		}
		f.WantHeader(f.Want(f.DoOn(late, "GET", "/v2/a/manifests/"+d.String(), nil), 200, ""), "Warning: ")
		for _, ref := range []string{"unheard", apitest.SomeDigest} {
			got := f.Want(f.DoOn(late, "GET", "/v2/a/manifests/"+ref, nil), 503, apierr.Unavailable)
			f.WantHeader(got, "Retry-After: 2", "Warning: ")
			f.Want(f.DoOn(late, "HEAD", "/v2/a/manifests/"+ref, nil), 503, "")
		}
		f.Want(f.DoOn(late, "PUT", "/v2/a/manifests/n", body, apitest.TypeManifest), 408, apierr.Unavailable)
		f.Want(f.DoOn(late, "DELETE", "/v2/a/manifests/t", nil), 503, apierr.Unavailable)
		for _, path := range []string{"/v2/_catalog", "/v2/a/tags/list", "/v2/a/referrers/" + apitest.SomeDigest} {
			got := f.Want(f.DoOn(late, "GET", path, nil), 200, "")
			if !strings.HasPrefix(got.Header.Get("Warning"), `299 - "`) {
				t.Errorf("GET %s without a quorum has no Warning header, want one with code 299", path)
			}
		}
	})
}

// A push that waits for its blobs to be replicated gets a 503 if there is no quorum.
func TestManifestPushReturns503IfQuorumIsLost(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 3, nil)
		config := []byte("{}")
		f.PushBlob(f.Nodes[0], "a", config)
		f.Nodes[1].Down()
		f.Nodes[2].Down()
		f.Nodes[0].Log.SetAlone(true)
		got := f.Want(f.Do("PUT", "/v2/a/manifests/t", apitest.Image("", config), apitest.TypeManifest), 503,
			apierr.Unavailable)
		f.WantHeader(got, "Retry-After: 2")
	})
}

// failingLog is a replicated log whose Propose and Current methods always return err.
type failingLog struct {
	*apitest.Log
	err error
}

func (l failingLog) Propose(context.Context, fsm.Command) (fsm.Result, error) { return nil, l.err }

func (l failingLog) Current(context.Context) error { return l.err }

// Errors inside a node are answered with a 503 and not a 4xx: docker retries after a 503, and gives up after a 4xx.
func TestInternalErrorsReturn503(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for _, err := range []error{
			context.Canceled, context.DeadlineExceeded, fsm.ErrHalted, &os.PathError{Op: "write", Err: syscall.EIO},
		} {
			f.Nodes[0].UseLog(failingLog{f.Nodes[0].Log, fmt.Errorf("wrapped: %w", err)})

			for _, c := range []struct{ method, path string }{
				{"GET", "/v2/_catalog"}, {"GET", "/v2/a/tags/list"}, {"GET", "/v2/a/manifests/t"},
				{"HEAD", "/v2/a/manifests/" + apitest.SomeDigest},
				{"HEAD", "/v2/a/blobs/" + apitest.SomeDigest}, {"GET", "/v2/a/blobs/" + apitest.SomeDigest},
				{"DELETE", "/v2/a/manifests/t"},
				{"DELETE", "/v2/a/blobs/" + apitest.SomeDigest}, {"POST", "/v2/a/blobs/uploads/?digest=" + apitest.SomeDigest},
				{"GET", "/v2/a/referrers/" + apitest.SomeDigest},
			} {
				got := f.Want(f.Do(c.method, c.path, nil), 503, apierr.Unavailable)
				if got.Header.Get("Retry-After") == "" || got.Header.Get("Content-Type") != "application/json" {
					t.Errorf("with the log error %q, %s %s has the headers %v, want Retry-After and a JSON content type",
						err, c.method, c.path, got.Header)
				}
			}
		}
	})
}

// A request that still runs after the state was closed gets a 503, so that its client can try another node.
func TestClosedStateReturns503(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		f.Must(nil, f.Nodes[0].State.Close())
		for _, path := range []string{"/v2/_catalog", "/v2/a/manifests/t", "/v2/a/blobs/" + apitest.SomeDigest} {
			f.Want(f.Do("GET", path, nil), 503, apierr.Unavailable)
		}
	})
}

// A manifest that is damaged in the state file is never served. The node gets a copy from another node, whether the
// manifest is requested by digest, by tag or for its referrers.
func TestDamagedManifestIsReplaced(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		for _, tag := range []string{"1", "sha256-" + digest.Digest(apitest.SomeDigest).Encoded()} {
			f.Want(f.Do("PUT", "/v2/a/manifests/"+tag, apitest.EmptyIndex(), "Content-Type: "+oci.TypeOCIIndex), 201, "")
		}

		want, damaged := digest.FromBytes(apitest.EmptyIndex()), f.Nodes[1]
		damage := func(n *apitest.Node) {
			t.Helper()

			file, err := os.OpenFile(filepath.Join(n.Dir, "state.db"), os.O_RDWR, 0)
			f.Must(file, err)
			defer func() { _ = file.Close() }()

			data, err := io.ReadAll(file)
			f.Must(data, err)

			at := 0
			for i := bytes.Index(data, apitest.EmptyIndex()); i >= 0; i = bytes.Index(data[at:], apitest.EmptyIndex()) {
				at += i + len(apitest.EmptyIndex())
				f.Must(file.WriteAt([]byte{'x'}, int64(at-10)))
			}
			if at == 0 {
				t.Fatal("the manifest that the test wants to damage wasn't found in the state file")
			}
		}

		for _, path := range []string{"/manifests/1", "/manifests/" + want.String(), "/referrers/" + apitest.SomeDigest} {
			damage(damaged)
			got := f.Want(f.DoOn(damaged, "GET", "/v2/a"+path, nil), 200, "")
			if strings.Contains(path, "manifests") && digest.FromBytes(got.Content) != want {
				t.Errorf("GET %s on the damaged node = %s, want the intact manifest", path, got.Content)
			}

			m, err := damaged.State.Manifest("a", want)
			f.Must(m, err)
		}

		damage(damaged)
		if n, err := damaged.Images.Manifests.Check(t.Context()); n != 1 || err != nil {
			t.Errorf("Check = %d damaged manifests, %v, want 1 and no error", n, err)
		}

		damage(damaged)
		damage(f.Nodes[0])
		if n, err := damaged.Images.Manifests.Check(t.Context()); n != 1 || err == nil {
			t.Errorf("Check without an intact replica = %d damaged manifests, %v, want 1 and an error", n, err)
		}
		f.Want(f.DoOn(damaged, "GET", "/v2/a/manifests/1", nil), 503, apierr.Unavailable)
	})
}

// Docker and containerd send only a HEAD when they pull an image that they already have. That must count as a pull, or
// a retention policy would delete the image as unused.
func TestManifestHeadCountsAsAPull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]
		f.PushImage(n, "a", "1", "")
		f.Want(f.DoOn(n, "HEAD", "/v2/a/manifests/1", nil), 200, "")
		n.Log.SetAlone(true)
		if err := n.Images.Leases.ReportPulls(t.Context()); err == nil {
			t.Error("ReportPulls succeeded although the node has no quorum, want an error")
		}
		n.Log.SetAlone(false)
		f.Must(nil, n.Images.Leases.ReportPulls(t.Context()))
		if tags, _, err := n.State.TagsByTime("a", "", 1); err != nil || len(tags) != 1 || tags[0].Pulled.IsZero() {
			t.Errorf("tags after a HEAD = %+v, %v, want one tag with a pull time", tags, err)
		}
	})
}
