package api

import (
	"bufio"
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
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// A body shorter than its Content-Length gets a 400. The upload keeps the received bytes.
func TestTruncatedBodyReturns400AndKeepsReceivedBytes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		loc := f.Begin(f.Nodes[0], "a", "")
		for _, request := range []string{"PATCH " + loc, "PUT " + loc + "?digest=" +
			apitest.SomeDigest, "POST /v2/a/blobs/uploads/?digest=" + apitest.SomeDigest, "PUT /v2/a/manifests/t"} {
			conn := f.Dial(f.Nodes[0], request+" HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\nshort")
			f.Must(nil, conn.(*faultnet.Conn).CloseWrite())
			if got := apitest.ReadAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 400 ") || !strings.Contains(got,
				apierr.SizeInvalid) {
				t.Errorf("%s with a short body = %s, want 400 with %s", request, got, apierr.SizeInvalid)
			}
		}
		f.WantHeader(f.Do("GET", loc, nil), "Range: 0-4") // The PUT has resent the bytes of the PATCH.
	})
}

// With `Expect: 100-continue`, a client is refused or told to continue before it sends the body.
func TestExpectContinueIsAnsweredBeforeTheBodyIsSent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		loc := f.Begin(f.Nodes[0], "a", "")
		for path, want := range map[string]string{"/v2/a/blobs/uploads/node-0.none": "HTTP/1.1 404 ", loc: "HTTP/1.1 100 "} {
			conn := f.Dial(f.Nodes[0], "PATCH "+path+" HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n")
			_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
			line, err := bufio.NewReader(conn).ReadString('\n')
			if err != nil || !strings.HasPrefix(line, want) {
				t.Errorf("status line for PATCH %s: %q (%v), want %s", path, line, err, want)
			}
			_ = conn.Close()
		}
	})
}

func TestMonolithicStreamedAndChunkedUploads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]
		content := apitest.RandomBytes(100000)

		for name, push := range map[string]func(repo string, d digest.Digest) apitest.Answer{
			"one post": func(repo string, d digest.Digest) apitest.Answer {
				return f.Do("POST", "/v2/"+repo+"/blobs/uploads/?digest="+d.String(), content)
			},
			"post and put": func(repo string, d digest.Digest) apitest.Answer {
				return f.Do("PUT", f.Begin(n, repo, "")+"?digest="+d.String(), content)
			},
			"stream": func(repo string, d digest.Digest) apitest.Answer {
				loc := f.Begin(n, repo, "")
				got := f.Want(f.Do("PATCH", loc, io.MultiReader(bytes.NewReader(content))), 202, "")
				f.WantHeader(got, "Range: 0-99999", "Location: "+loc)
				return f.Do("PUT", loc+"?digest="+d.String(), nil)
			},
			"chunks": func(repo string, d digest.Digest) apitest.Answer {
				loc := f.Begin(n, repo, "?digest-algorithm="+d.Algorithm().String())
				f.Want(f.Do("PATCH", loc, content[:40000], "Content-Range: 0-39999"), 202, "")
				got := f.Want(f.Do("PATCH", loc, content[40000:60000], "Content-Range: bytes 40000-59999/100000"), 202, "")
				f.WantHeader(got, "Range: 0-59999")
				got = f.Want(f.Do("GET", loc, nil), 204, "")
				f.WantHeader(got, "Range: 0-59999", "Location: "+loc)
				return f.Do("PUT", loc+"?digest="+d.String(), content[60000:], "Content-Range: 60000-99999")
			},
		} {
			for _, alg := range []digest.Algorithm{digest.SHA256, digest.SHA512} {
				d := alg.FromBytes(content)
				repo := strings.ReplaceAll(name, " ", "-") + "/" + alg.String()
				got := f.Want(push(repo, d), 201, "")
				f.WantHeader(got, "Location: /v2/"+repo+"/blobs/"+d.String(), "Docker-Content-Digest: "+d.String())
				f.WantBlob(n, repo, content, d)
			}
		}

		empty := digest.FromBytes(nil)
		f.Want(f.Do("PUT", f.Begin(n, "e", "")+"?digest="+empty.String(), nil), 201, "")
		f.WantBlob(n, "e", nil, empty)
	})
}

// Quotas are enforced while uploads arrive. Otherwise unfinished uploads could fill the disk before any blob is
// counted.
func TestUploadsRespectQuotas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]
		const quota = 3<<20 + 2<<10 // Each of the two blobs is charged 1 KiB in addition to its size.
		f.Must(n.Log.Propose(t.Context(), fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/**", Quota: quota}}))
		content := apitest.RandomBytes(2 << 20)
		first, second := f.Begin(n, "team/a", ""), f.Begin(n, "team/b", "")
		f.Want(f.Do("PATCH", first, content), 202, "")
		f.Want(f.Do("PATCH", second, content), 403, apierr.Denied)
		f.Want(f.Do("GET", second, nil), 404, apierr.UploadUnknown)
		f.Want(f.Do("POST", "/v2/team/c/blobs/uploads/?digest="+digest.FromBytes(content).String(), content), 403,
			apierr.Denied)
		if _, bytes := n.Store.Count(); bytes != 0 {
			t.Errorf("refused uploads left %d bytes, want 0", bytes)
		}
		f.Want(f.Do("PATCH", f.Begin(n, "other", ""), content), 202, "")
		f.Want(f.Do("PUT", first+"?digest="+digest.FromBytes(content).String(), nil), 201, "")

		last := apitest.RandomBytes(1<<20 + 1) // This blob exceeds the quota by one byte.
		d := digest.FromBytes(last).String()
		f.Want(f.Do("POST", "/v2/team/c/blobs/uploads/?digest="+d, last), 403, apierr.Denied)
		f.Want(f.Do("PUT", f.Begin(n, "team/c", "")+"?digest="+d, last), 403, apierr.Denied)
		if blobs, _ := n.Store.Count(); blobs != 1 {
			t.Errorf("%d blobs are on the disk, want only the one that fits into the quota", blobs)
		}
		f.Want(f.Do("PUT", f.Begin(n, "team/c", "")+"?digest="+digest.FromBytes(last[1:]).String(), last[1:]), 201, "")
	})
}

// A repeated PUT that exceeds the quota must not protect a deleted blob's file from garbage collection, because that
// file counts against no quota.
func TestRepeatedPutRespectsQuotas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]
		deleted, other := apitest.RandomBytes(2<<20), apitest.RandomBytes(2<<20+1)
		d := digest.FromBytes(deleted)

		put := f.Begin(n, "a", "") + "?digest=" + d.String()
		f.Want(f.Do("PUT", put, deleted), 201, "")
		f.Want(f.Do("DELETE", "/v2/a/blobs/"+d.String(), nil), 202, "")

		f.Must(n.Log.Propose(t.Context(), fsm.PutPolicy{Policy: fsm.Policy{Pattern: "a", Quota: 3 << 20}}))
		f.Want(f.Do("POST", "/v2/a/blobs/uploads/?digest="+digest.FromBytes(other).String(), other), 201, "")
		f.Want(f.Do("PUT", put, nil), 403, apierr.Denied)

		isDeleted := func(blob digest.Digest) bool { return blob == d }
		if err := n.Store.Aside.Hide(t.Context(), []digest.Digest{d}, isDeleted); err != nil {
			t.Fatal(err)
		}

		if freed, err := n.Store.Aside.Settle(func(digest.Digest) bool { return false }); err != nil ||
			freed != int64(len(deleted)) {
			t.Errorf("garbage collection freed %d bytes of the deleted blob (error: %v), want %d", freed, err, len(deleted))
		}
	})
}

// A client may repeat the final PUT after a lost answer, with or without the body.
func TestFinalPutOfAnUploadCanBeRepeated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		content := apitest.RandomBytes(70000)
		d := digest.FromBytes(content)
		loc := f.Begin(f.Nodes[0], "a", "")
		for range 3 {
			got := f.Want(f.Do("PUT", loc+"?digest="+d.String(), content), 201, "")
			f.WantHeader(got, "Location: /v2/a/blobs/"+d.String())
		}
		f.Want(f.Do("PUT", loc+"?digest="+d.String(), nil), 201, "")
		f.Want(f.Do("PUT", loc+"?digest="+apitest.SomeDigest, nil), 404, apierr.UploadUnknown)

		loc = f.Begin(f.Nodes[0], "a", "")
		f.Want(f.Do("PATCH", loc, content[:30000]), 202, "")
		for range 2 {
			f.Want(f.Do("PUT", loc+"?digest="+d.String(), content[30000:], "Content-Range: 30000-69999"), 201, "")
		}
		f.WantBlob(f.Nodes[0], "a", content, d)
	})
}

// Without a quorum an upload can't be finished. Its blob is kept on the disk, and the client's next PUT succeeds.
func TestUploadCanBeFinishedOnceQuorumReturns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		content := []byte("patience")
		d := digest.FromBytes(content)
		loc := f.Begin(f.Nodes[0], "a", "")
		f.Nodes[0].Log.SetAlone(true)
		got := f.Want(f.Do("PUT", loc+"?digest="+d.String(), content), 503, apierr.Unavailable)
		f.WantHeader(got, "Retry-After: 2")
		f.Nodes[0].Log.SetAlone(false)
		f.Want(f.Do("PUT", loc+"?digest="+d.String(), content), 201, "")
		f.WantBlob(f.Nodes[0], "a", content, d)
	})
}

// Without a quorum, a push is refused before the client sends a layer. The client's check for an existing layer gets
// status 404, so that the client starts the upload and shows the reason for the refusal.
func TestPushWithoutQuorumIsRefusedBeforeLayersAreSent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		f.Nodes[0].Log.SetAlone(true)
		time.Sleep(time.Minute)
		f.Want(f.Do("HEAD", "/v2/a/blobs/"+apitest.SomeDigest, nil), 404, "")
		f.Want(f.Do("GET", "/v2/a/blobs/"+apitest.SomeDigest, nil), 503, apierr.Unavailable)
		f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil), 408, apierr.Unavailable)
	})
}

func TestInvalidUploadRequestsAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]
		content := apitest.RandomBytes(1000)
		d := digest.FromBytes(content).String()
		wrong := digest.FromString("other").String()

		f.Want(f.Do("POST", "/v2/a/blobs/uploads/?digest="+wrong, content), 400, apierr.DigestInvalid)
		f.Want(f.Do("POST", "/v2/a/blobs/uploads/?digest=sha256:1", content), 400, apierr.DigestInvalid)
		f.Want(f.Do("POST", "/v2/a/blobs/uploads/?digest-algorithm=md5", nil), 400, apierr.DigestInvalid)
		if left := n.Uploads(); len(left) != 0 {
			t.Errorf("refused uploads left the files %v, want none", left)
		}

		loc := f.Begin(n, "a", "")
		f.Want(f.Do("PATCH", loc, content[:500], "Content-Range: 0-499"), 202, "")
		for header, code := range map[string]string{
			"0-499": apierr.UploadInvalid, "400-899": apierr.UploadInvalid, "600-1099": apierr.UploadInvalid,
			"99999999999999999999-99999999999999999999": "",
		} {
			if code == "" {
				f.Want(f.Do("PATCH", loc, content[:1], "Content-Range: "+header), 416, apierr.UploadInvalid)
				continue
			}
			got := f.Want(f.Do("PATCH", loc, content[:500], "Content-Range: "+header), 416, code)
			f.WantHeader(got, "Range: 0-499", "Location: "+loc)
		}
		got := f.Want(f.Do("PUT", loc+"?digest="+d, content[600:], "Content-Range: 600-999"), 416, apierr.UploadInvalid)
		f.WantHeader(got, "Range: 0-499", "Location: "+loc)
		for _, header := range []string{"abc", "5-2", "-5", "5-", "1-2-3", "0x1-0x2", "bytes */10"} {
			f.Want(f.Do("PATCH", loc, content[:500], "Content-Range: "+header), 400, apierr.UploadInvalid)
		}
		f.Want(f.Do("PATCH", loc, content[:100], "Content-Range: 500-999"), 400, apierr.SizeInvalid)
		f.Want(f.Do("PATCH", loc, io.MultiReader(bytes.NewReader(content[500:])), "Content-Range: 500-599"), 400,
			apierr.SizeInvalid)
		f.WantHeader(f.Do("GET", loc, nil), "Range: 0-599")
		f.Want(f.Do("PATCH", loc, io.MultiReader(bytes.NewReader(content[600:700])), "Content-Range: 600-899"), 400,
			apierr.SizeInvalid)
		f.WantHeader(f.Do("GET", loc, nil), "Range: 0-699")
		f.Want(f.Do("PUT", loc, content), 400, apierr.DigestInvalid)
		f.Want(f.Do("PUT", loc+"?digest="+wrong, nil), 400, apierr.DigestInvalid)
		f.Want(f.Do("PUT", loc+"?digest="+d, content[700:]), 201, "")
	})
}

// A push succeeds even if the client disconnects before the answer.
func TestUploadGoesOnWithoutClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		for i := range 40 {
			content := apitest.RandomBytes(5000 + i)
			d := digest.FromBytes(content)
			request := "PUT " + f.Begin(f.Nodes[i%2], "a", "") + "?digest="
			if i%3 == 0 {
				request = "POST /v2/a/blobs/uploads/?digest="
			}

			conn := f.Dial(f.Nodes[0],
				request+d.String()+fmt.Sprintf(" HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", len(content), content))
			f.Must(nil, conn.Close())

			apitest.Eventually(t, func() error {
				if got := f.Do("HEAD", "/v2/a/blobs/"+d.String(), nil); got.StatusCode != 200 {
					return fmt.Errorf("HEAD of blob %d, pushed with %.20s = %s, want 200", i, request, got.Status)
				}
				return nil
			})
		}
	})
}

// Uploaded blobs are added to their repository even if the clients disconnect while those changes are still queued for
// replication.
func TestBlobsAreLinkedAfterClientDisconnects(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]

		var conns []net.Conn
		var blobs []digest.Digest
		log := n.BlockLog()
		for i := range 50 { // This exceeds the number of concurrent changes allowed per client.
			content := apitest.RandomBytes(100 + i)
			blobs = append(blobs, digest.FromBytes(content))
			conns = append(conns,
				f.Dial(n, fmt.Sprintf("POST /v2/a/blobs/uploads/?digest=%s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s",
					blobs[i], len(content), content)))
		}

		apitest.Eventually(t, func() error {
			for i, d := range blobs {
				if !n.Store.Has(d, int64(100+i)) {
					return fmt.Errorf("blob %d isn't stored", i)
				}
			}
			return nil
		})

		for _, conn := range conns {
			f.Must(nil, conn.Close())
		}
		time.Sleep(time.Second) // Let the node notice the closed connections.

		close(log.Open)
		apitest.Eventually(t, func() error {
			for i, d := range blobs {
				if got := f.Do("HEAD", "/v2/a/blobs/"+d.String(), nil); got.StatusCode != 200 {
					return fmt.Errorf("HEAD of blob %d: %s, want 200", i, got.Status)
				}
			}
			return nil
		})
	})
}

// Only one request may write to an upload at a time. A second request waits briefly, because the first request's client
// has often just disconnected.
func TestUploadHasOneWriterAtATime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		loc := f.Begin(f.Nodes[0], "a", "")

		conn := f.Dial(f.Nodes[0], "PATCH "+loc+" HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\nhello")
		apitest.Eventually(t, func() error {
			if got := f.Do("GET", loc, nil).Header.Get("Range"); got != "0-4" {
				return fmt.Errorf("the upload's Range = %s, want 0-4", got)
			}
			return nil
		})

		d := digest.FromString("hello world")
		for _, c := range []struct{ method, path string }{{"PATCH", loc}, {"PUT", loc + "?digest=" + d.String()}} {
			got := f.Want(f.Do(c.method, c.path, nil), 503, apierr.Unavailable)
			f.WantHeader(got, "Retry-After: 3")
		}

		var work sync.WaitGroup
		work.Go(func() { f.Want(f.Do("PATCH", loc, []byte(" world")), 202, "") })
		time.Sleep(4 * time.Second)
		f.Must(nil, conn.Close())
		work.Wait()

		f.Want(f.Do("PUT", loc+"?digest="+d.String(), nil), 201, "")
	})
}

func TestRequestsForUnknownUploadsAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		loc := f.Begin(f.Nodes[0], "a", "")
		_, id, _ := strings.Cut(loc, "/uploads/")

		for _, path := range []string{
			"/v2/b/blobs/uploads/" + id,
			"/v2/a/blobs/uploads/node-0.nobody",
			"/v2/a/blobs/uploads/stranger.abc",
			"/v2/a/blobs/uploads/nonsense",
		} {
			for _, method := range []string{"GET", "PATCH", "PUT", "DELETE"} {
				f.Want(f.Do(method, path+"?digest="+apitest.SomeDigest, nil), 404, apierr.UploadUnknown)
			}
		}

		f.Want(f.Do("DELETE", loc, nil), 204, "")
		for _, method := range []string{"GET", "PATCH", "DELETE"} {
			f.Want(f.Do(method, loc, nil), 404, apierr.UploadUnknown)
		}
		if left := f.Nodes[0].Uploads(); len(left) != 0 {
			t.Errorf("a cancelled upload left the files %v, want none", left)
		}
	})
}

func TestMountLinksBlobOrStartsUpload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		content := []byte("shared")
		d := f.PushBlob(f.Nodes[0], "from", content)

		for i, c := range []struct {
			query  string
			status int
			code   string
		}{
			{"mount=" + d.String() + "&from=from", 201, ""},
			{"mount=" + d.String(), 201, ""},
			{"mount=" + d.String() + "&from=elsewhere", 202, ""},
			{"mount=" + d.String() + "&from=UPPER", 202, ""},
			{"mount=" + apitest.SomeDigest + "&from=from", 202, ""},
			{"mount=nonsense&from=from", 202, ""},
		} {
			repo := fmt.Sprintf("to/%d", i)
			got := f.Want(f.Do("POST", "/v2/"+repo+"/blobs/uploads/?"+c.query, nil), c.status, c.code)
			switch c.status {
			case 201:
				f.WantHeader(got, "Location: /v2/"+repo+"/blobs/"+d.String(), "Docker-Content-Digest: "+d.String())
				f.WantBlob(f.Nodes[0], repo, content, d)
			case 202:
				if !strings.HasPrefix(got.Header.Get("Location"), "/v2/"+repo+"/blobs/uploads/") {
					t.Errorf("Location after the failed mount %s = %q, want a new upload", c.query, got.Header.Get("Location"))
				}
			}
		}

		// A mount waits out an election. An upload that began after that couldn't be committed either.
		f.Nodes[0].Log.SetAlone(true)
		f.Want(f.Do("POST", "/v2/t/blobs/uploads/?mount="+apitest.SomeDigest, nil), 408, apierr.Unavailable)
	})
}

// On a full disk, pushes are refused with the reason, while pulls and deletes still work.
func TestFullDiskRefusesPushesButAllowsPullsAndDeletes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]

		content := []byte("before")
		d := f.PushBlob(n, "a", content)
		loc := f.Begin(n, "a", "")
		f.Want(f.Do("PUT", "/v2/a/manifests/1", apitest.EmptyIndex(), "Content-Type: "+oci.TypeOCIIndex), 201, "")
		f.Want(f.Do("PATCH", loc, []byte("some ")), 202, "")

		full, err := store.Open(store.Config{Dir: n.Dir, Space: disk.NewSpace(n.Dir, disk.Reserve{Bytes: 1 << 60}, nil)})
		f.Must(full, err)
		n.UseStore(full)

		for _, c := range []struct{ method, path string }{
			{"POST", "/v2/a/blobs/uploads/"}, {"POST", "/v2/a/blobs/uploads/?digest=" + apitest.SomeDigest},
			{"POST", "/v2/b/blobs/uploads/?from=a&mount=" + d.String()},
			{"PATCH", loc}, {"PUT", loc + "?digest=" + digest.FromString("more").String()},
		} {
			got := f.Want(f.Do(c.method, c.path, []byte("more")), 408, apierr.Unavailable)
			if !bytes.Contains(got.Content, []byte("full")) || got.Header.Get("Retry-After") == "" {
				t.Errorf("%s %s on a full disk = %s, want an error about the full disk, with Retry-After",
					c.method, c.path, got.Content)
			}
		}

		f.Want(f.Do("PUT", "/v2/a/manifests/2", apitest.EmptyIndex(), "Content-Type: "+oci.TypeOCIIndex), 408,
			apierr.Unavailable)
		tags := fmt.Sprintf(`{"repository":"a","digest":%q,"tags":["2"]}`, digest.FromBytes(apitest.EmptyIndex()))
		f.Want(f.Do("POST", "/api/v1/tag/set?repository=a", tags), 408, apierr.Unavailable)

		f.WantBlob(n, "a", content, d)
		f.Want(f.Do("DELETE", "/v2/a/manifests/1", nil), 202, "")

		n.UseStore(n.Store)
		f.Want(f.Do("PUT", loc+"?digest="+digest.FromString("some more").String(), []byte("more")), 201, "")
	})
}
