package api

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/blobsync/store"
	"pier/fsm"
	"pier/internal/disk"
)

func (f *fixture) begin(n *testNode, repo, query string) string {
	f.Helper()
	got := f.want(f.doOn(n, "POST", "/v2/"+repo+"/blobs/uploads/"+query, nil), 202, "")
	f.wantHeader(got, "Range: 0-0", "Content-Length: 0")
	loc := got.Header.Get("Location")
	if !strings.HasPrefix(loc, "/v2/"+repo+"/blobs/uploads/"+string(n.id)+".") || strings.Contains(loc, "?") {
		f.Fatalf("Location is %q", loc)
	}
	return loc
}

func (f *fixture) wantBlob(n *testNode, repo string, content []byte, d digest.Digest) {
	f.Helper()
	got := f.want(f.doOn(n, "GET", "/v2/"+repo+"/blobs/"+d.String(), nil), 200, "")
	if !bytes.Equal(got.body, content) {
		f.Fatalf("blob %s has other bytes", d)
	}
}

func TestUploadWays(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	n := f.nodes[0]
	content := randomBytes(100000)
	for name, push := range map[string]func(repo string, d digest.Digest) answer{
		"one post": func(repo string, d digest.Digest) answer {
			return f.do("POST", "/v2/"+repo+"/blobs/uploads/?digest="+d.String(), content)
		},
		"post and put": func(repo string, d digest.Digest) answer {
			return f.do("PUT", f.begin(n, repo, "")+"?digest="+d.String(), content)
		},
		"stream": func(repo string, d digest.Digest) answer {
			loc := f.begin(n, repo, "")
			got := f.want(f.do("PATCH", loc, io.MultiReader(bytes.NewReader(content))), 202, "")
			f.wantHeader(got, "Range: 0-99999", "Location: "+loc)
			return f.do("PUT", loc+"?digest="+d.String(), nil)
		},
		"chunks": func(repo string, d digest.Digest) answer {
			loc := f.begin(n, repo, "?digest-algorithm="+d.Algorithm().String())
			f.want(f.do("PATCH", loc, content[:40000], "Content-Range: 0-39999"), 202, "")
			got := f.want(f.do("PATCH", loc, content[40000:60000], "Content-Range: bytes 40000-59999/100000"), 202, "")
			f.wantHeader(got, "Range: 0-59999")
			got = f.want(f.do("GET", loc, nil), 204, "")
			f.wantHeader(got, "Range: 0-59999", "Location: "+loc)
			return f.do("PUT", loc+"?digest="+d.String(), content[60000:], "Content-Range: 60000-99999")
		},
	} {
		for _, alg := range []digest.Algorithm{digest.SHA256, digest.SHA512} {
			d := alg.FromBytes(content)
			repo := strings.ReplaceAll(name, " ", "-") + "/" + alg.String()
			got := f.want(push(repo, d), 201, "")
			f.wantHeader(got, "Location: /v2/"+repo+"/blobs/"+d.String(), "Docker-Content-Digest: "+d.String())
			f.wantBlob(n, repo, content, d)
		}
	}
	empty := digest.FromBytes(nil)
	f.want(f.do("PUT", f.begin(n, "e", "")+"?digest="+empty.String(), nil), 201, "")
	f.wantBlob(n, "e", nil, empty)
}

// Uploads are refused while they arrive, since all together could fill the disk before one of their blobs counts.
func TestUploadsKeepQuotas(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	n := f.nodes[0]
	const quota = 3<<20 + 2<<10 // each of two blobs counts 1 KiB beside its content
	f.must(n.log.Propose(t.Context(), fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/**", Quota: quota}}))
	content := randomBytes(2 << 20)
	first, second := f.begin(n, "team/a", ""), f.begin(n, "team/b", "")
	f.want(f.do("PATCH", first, content), 202, "")
	f.want(f.do("PATCH", second, content), 403, apierr.Denied)
	f.want(f.do("GET", second, nil), 404, apierr.UploadUnknown)
	f.want(f.do("POST", "/v2/team/c/blobs/uploads/?digest="+digest.FromBytes(content).String(), content), 403,
		apierr.Denied)
	if _, bytes := n.store.Count(); bytes != 0 {
		t.Errorf("refused uploads left %d bytes", bytes)
	}
	f.want(f.do("PATCH", f.begin(n, "other", ""), content), 202, "")
	f.want(f.do("PUT", first+"?digest="+digest.FromBytes(content).String(), nil), 201, "")

	last := randomBytes(1<<20 + 1) // one byte too many
	d := digest.FromBytes(last).String()
	f.want(f.do("POST", "/v2/team/c/blobs/uploads/?digest="+d, last), 403, apierr.Denied)
	f.want(f.do("PUT", f.begin(n, "team/c", "")+"?digest="+d, last), 403, apierr.Denied)
	if blobs, _ := n.store.Count(); blobs != 1 {
		t.Errorf("%d blobs are on the disk, though one fits into the quota", blobs)
	}
	f.want(f.do("PUT", f.begin(n, "team/c", "")+"?digest="+digest.FromBytes(last[1:]).String(), last[1:]), 201, "")
}

// A repeated PUT protects the file of a deleted blob for minutes. Such files would count in no quota.
func TestRepeatedPutKeepsQuotas(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	n := f.nodes[0]
	deleted, other := randomBytes(2<<20), randomBytes(2<<20+1)
	d := digest.FromBytes(deleted)
	put := f.begin(n, "a", "") + "?digest=" + d.String()
	f.want(f.do("PUT", put, deleted), 201, "")
	f.want(f.do("DELETE", "/v2/a/blobs/"+d.String(), nil), 202, "")
	f.must(n.log.Propose(t.Context(), fsm.PutPolicy{Policy: fsm.Policy{Pattern: "a", Quota: 3 << 20}}))
	f.want(f.do("POST", "/v2/a/blobs/uploads/?digest="+digest.FromBytes(other).String(), other), 201, "")
	f.want(f.do("PUT", put, nil), 403, apierr.Denied)
	isDeleted := func(blob digest.Digest) bool { return blob == d }
	if err := n.store.Aside.Hide(t.Context(), isDeleted); err != nil {
		t.Fatal(err)
	}
	if freed, err := n.store.Aside.Settle(func(digest.Digest) bool { return false }); err != nil ||
		freed != int64(len(deleted)) {
		t.Errorf("a collection freed %d bytes of the deleted blob: %v", freed, err)
	}
}

// A client may repeat the final PUT after a lost answer, with or without the body.
func TestUploadPutRepeated(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	content := randomBytes(70000)
	d := digest.FromBytes(content)
	loc := f.begin(f.nodes[0], "a", "")
	for range 3 {
		got := f.want(f.do("PUT", loc+"?digest="+d.String(), content), 201, "")
		f.wantHeader(got, "Location: /v2/a/blobs/"+d.String())
	}
	f.want(f.do("PUT", loc+"?digest="+d.String(), nil), 201, "")
	f.want(f.do("PUT", loc+"?digest="+someDigest, nil), 404, apierr.UploadUnknown)

	loc = f.begin(f.nodes[0], "a", "")
	f.want(f.do("PATCH", loc, content[:30000]), 202, "")
	for range 2 {
		f.want(f.do("PUT", loc+"?digest="+d.String(), content[30000:], "Content-Range: 30000-69999"), 201, "")
	}
	f.wantBlob(f.nodes[0], "a", content, d)
}

// Without a quorum an upload can't be finished. Its blob is kept on the disk, and the client's next PUT succeeds.
func TestUploadWithoutQuorum(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	content := []byte("patience")
	d := digest.FromBytes(content)
	loc := f.begin(f.nodes[0], "a", "")
	f.nodes[0].log.set(func(l *nodeLog) { l.alone = true })
	got := f.want(f.do("PUT", loc+"?digest="+d.String(), content), 503, apierr.Unavailable)
	f.wantHeader(got, "Retry-After: 2")
	f.nodes[0].log.set(func(l *nodeLog) { l.alone = false })
	f.want(f.do("PUT", loc+"?digest="+d.String(), content), 201, "")
	f.wantBlob(f.nodes[0], "a", content, d)
}

// A push that would fail is refused before the client sends a layer. A client that first asks for the layer gets a 404,
// so it begins the push and can show why that is refused.
func TestPushWithoutMajority(t *testing.T) {
	f := newFixture(t, 1, nil)
	f.nodes[0].log.set(func(l *nodeLog) { l.alone, l.leaderless = true, time.Minute })
	f.want(f.do("HEAD", "/v2/a/blobs/"+someDigest, nil), 404, "")
	f.want(f.do("GET", "/v2/a/blobs/"+someDigest, nil), 503, apierr.Unavailable)
	f.want(f.do("POST", "/v2/a/blobs/uploads/", nil), 408, apierr.Unavailable)
}

func TestUploadRefusals(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	n := f.nodes[0]
	content := randomBytes(1000)
	d := digest.FromBytes(content).String()
	wrong := digest.FromString("other").String()

	f.want(f.do("POST", "/v2/a/blobs/uploads/?digest="+wrong, content), 400, apierr.DigestInvalid)
	f.want(f.do("POST", "/v2/a/blobs/uploads/?digest=sha256:1", content), 400, apierr.DigestInvalid)
	f.want(f.do("POST", "/v2/a/blobs/uploads/?digest-algorithm=md5", nil), 400, apierr.DigestInvalid)
	if left := n.uploads(t); len(left) != 0 {
		t.Errorf("refused uploads leave %v", left)
	}

	loc := f.begin(n, "a", "")
	f.want(f.do("PATCH", loc, content[:500], "Content-Range: 0-499"), 202, "")
	for header, code := range map[string]string{
		"0-499": apierr.UploadInvalid, "400-899": apierr.UploadInvalid, "600-1099": apierr.UploadInvalid,
		"99999999999999999999-99999999999999999999": "",
	} {
		if code == "" {
			f.want(f.do("PATCH", loc, content[:1], "Content-Range: "+header), 416, apierr.UploadInvalid)
			continue
		}
		got := f.want(f.do("PATCH", loc, content[:500], "Content-Range: "+header), 416, code)
		f.wantHeader(got, "Range: 0-499", "Location: "+loc)
	}
	got := f.want(f.do("PUT", loc+"?digest="+d, content[600:], "Content-Range: 600-999"), 416, apierr.UploadInvalid)
	f.wantHeader(got, "Range: 0-499", "Location: "+loc)
	for _, header := range []string{"abc", "5-2", "-5", "5-", "1-2-3", "0x1-0x2", "bytes */10"} {
		f.want(f.do("PATCH", loc, content[:500], "Content-Range: "+header), 400, apierr.UploadInvalid)
	}
	f.want(f.do("PATCH", loc, content[:100], "Content-Range: 500-999"), 400, apierr.SizeInvalid)
	f.want(f.do("PATCH", loc, io.MultiReader(bytes.NewReader(content[500:])), "Content-Range: 500-599"), 400,
		apierr.SizeInvalid)
	f.wantHeader(f.do("GET", loc, nil), "Range: 0-599")
	f.want(f.do("PATCH", loc, io.MultiReader(bytes.NewReader(content[600:700])), "Content-Range: 600-899"), 400,
		apierr.SizeInvalid)
	f.wantHeader(f.do("GET", loc, nil), "Range: 0-699")
	f.want(f.do("PUT", loc, content), 400, apierr.DigestInvalid)
	f.want(f.do("PUT", loc+"?digest="+wrong, nil), 400, apierr.DigestInvalid)
	f.want(f.do("PUT", loc+"?digest="+d, content[700:]), 201, "")
}

// A push succeeds even if the client disconnects before the answer.
func TestUploadGoesOnWithoutClient(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	for i := range 40 {
		content := randomBytes(5000 + i)
		d := digest.FromBytes(content)
		request := "PUT " + f.begin(f.nodes[i%2], "a", "") + "?digest="
		if i%3 == 0 {
			request = "POST /v2/a/blobs/uploads/?digest="
		}
		conn := f.dial(f.nodes[0],
			request+d.String()+fmt.Sprintf(" HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", len(content), content))
		f.must(nil, conn.Close())
		eventually(t, func() error {
			if got := f.do("HEAD", "/v2/a/blobs/"+d.String(), nil); got.StatusCode != 200 {
				return fmt.Errorf("blob %d, %.20s: %s", i, request, got.Status)
			}
			return nil
		})
	}
}

// Stored blobs are linked even if their clients disconnect while the changes wait for their turn.
func TestLinksWaitWithoutClient(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	n := f.nodes[0]
	var conns []net.Conn
	var blobs []digest.Digest
	f.log.mu.Lock()
	for i := range 50 { // more than the changes that one client may have under way
		content := randomBytes(100 + i)
		blobs = append(blobs, digest.FromBytes(content))
		conns = append(conns,
			f.dial(n, fmt.Sprintf("POST /v2/a/blobs/uploads/?digest=%s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s",
				blobs[i], len(content), content)))
	}
	eventually(t, func() error {
		for i, d := range blobs {
			if !n.store.Has(d, int64(100+i)) {
				return fmt.Errorf("blob %d isn't stored", i)
			}
		}
		return nil
	})
	for _, conn := range conns {
		f.must(nil, conn.Close())
	}
	f.log.mu.Unlock()
	eventually(t, func() error {
		for i, d := range blobs {
			if got := f.do("HEAD", "/v2/a/blobs/"+d.String(), nil); got.StatusCode != 200 {
				return fmt.Errorf("blob %d: %s", i, got.Status)
			}
		}
		return nil
	})
}

// An upload has one writer. The next one waits for a short time, because the previous client has often just
// disconnected.
func TestUploadBusy(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	loc := f.begin(f.nodes[0], "a", "")
	conn := f.dial(f.nodes[0], "PATCH "+loc+" HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\nhello")
	eventually(t, func() error {
		if got := f.do("GET", loc, nil).Header.Get("Range"); got != "0-4" {
			return fmt.Errorf("Range is %s", got)
		}
		return nil
	})
	d := digest.FromString("hello world")
	for _, c := range []struct{ method, path string }{{"PATCH", loc}, {"PUT", loc + "?digest=" + d.String()}} {
		got := f.want(f.do(c.method, c.path, nil), 503, apierr.Unavailable)
		f.wantHeader(got, "Retry-After: 3")
	}
	var work sync.WaitGroup
	work.Go(func() { f.want(f.do("PATCH", loc, []byte(" world")), 202, "") })
	f.must(nil, conn.Close())
	work.Wait()
	f.want(f.do("PUT", loc+"?digest="+d.String(), nil), 201, "")
}

func TestUploadUnknown(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	loc := f.begin(f.nodes[0], "a", "")
	_, id, _ := strings.Cut(loc, "/uploads/")
	for _, path := range []string{
		"/v2/b/blobs/uploads/" + id,
		"/v2/a/blobs/uploads/node-0.nobody",
		"/v2/a/blobs/uploads/stranger.abc",
		"/v2/a/blobs/uploads/nonsense",
	} {
		for _, method := range []string{"GET", "PATCH", "PUT", "DELETE"} {
			f.want(f.do(method, path+"?digest="+someDigest, nil), 404, apierr.UploadUnknown)
		}
	}
	f.want(f.do("DELETE", loc, nil), 204, "")
	for _, method := range []string{"GET", "PATCH", "DELETE"} {
		f.want(f.do(method, loc, nil), 404, apierr.UploadUnknown)
	}
	if left := f.nodes[0].uploads(t); len(left) != 0 {
		t.Errorf("a cancelled upload leaves %v", left)
	}
}

func TestMount(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	content := []byte("shared")
	d := f.pushBlob(f.nodes[0], "from", content)
	for i, c := range []struct {
		query  string
		status int
		code   string
	}{
		{"mount=" + d.String() + "&from=from", 201, ""},
		{"mount=" + d.String(), 201, ""},
		{"mount=" + d.String() + "&from=elsewhere", 202, ""},
		{"mount=" + d.String() + "&from=UPPER", 202, ""},
		{"mount=" + someDigest + "&from=from", 202, ""},
		{"mount=nonsense&from=from", 400, apierr.DigestInvalid},
	} {
		repo := fmt.Sprintf("to/%d", i)
		got := f.want(f.do("POST", "/v2/"+repo+"/blobs/uploads/?"+c.query, nil), c.status, c.code)
		switch c.status {
		case 201:
			f.wantHeader(got, "Location: /v2/"+repo+"/blobs/"+d.String(), "Docker-Content-Digest: "+d.String())
			f.wantBlob(f.nodes[0], repo, content, d)
		case 202:
			if !strings.HasPrefix(got.Header.Get("Location"), "/v2/"+repo+"/blobs/uploads/") {
				t.Errorf("%s: Location %q", c.query, got.Header.Get("Location"))
			}
		}
	}
	f.nodes[0].log.set(func(l *nodeLog) { l.alone = true })
	f.want(f.do("POST", "/v2/t/blobs/uploads/?mount="+someDigest, nil), 202, "")
}

// On a full disk, pushes are refused with the reason, while pulls and deletes still work.
func TestUploadOnFullDisk(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	n := f.nodes[0]
	content := []byte("before")
	d := f.pushBlob(n, "a", content)
	loc := f.begin(n, "a", "")
	f.want(f.do("PUT", "/v2/a/manifests/1", emptyIndex(), "Content-Type: "+fsm.TypeOCIIndex), 201, "")
	f.want(f.do("PATCH", loc, []byte("some ")), 202, "")
	full, err := store.Open(store.Config{Dir: n.dir, Space: disk.NewSpace(n.dir, disk.Reserve{Bytes: 1 << 60}, nil)})
	f.must(full, err)
	f.renew(n, f.newSync(n, full), n.log)
	for _, c := range []struct{ method, path string }{
		{"POST", "/v2/a/blobs/uploads/"}, {"POST", "/v2/a/blobs/uploads/?digest=" + someDigest},
		{"POST", "/v2/b/blobs/uploads/?from=a&mount=" + d.String()},
		{"PATCH", loc}, {"PUT", loc + "?digest=" + digest.FromString("more").String()},
	} {
		got := f.want(f.do(c.method, c.path, []byte("more")), 408, apierr.Unavailable)
		if !bytes.Contains(got.body, []byte("full")) || got.Header.Get("Retry-After") == "" {
			t.Errorf("%s %s: %s", c.method, c.path, got.body)
		}
	}
	f.want(f.do("PUT", "/v2/a/manifests/2", emptyIndex(), "Content-Type: "+fsm.TypeOCIIndex), 408, apierr.Unavailable)
	tags := fmt.Sprintf(`{"repository":"a","digest":%q,"tags":["2"]}`, digest.FromBytes(emptyIndex()))
	f.want(f.do("POST", "/api/v1/tag/set?repository=a", tags), 408, apierr.Unavailable)
	f.wantBlob(n, "a", content, d)
	f.want(f.do("DELETE", "/v2/a/manifests/1", nil), 202, "")
	f.renew(n, n.blobs, n.log)
	f.want(f.do("PUT", loc+"?digest="+digest.FromString("some more").String(), []byte("more")), 201, "")
}
