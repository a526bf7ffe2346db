package api

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync/store"
	"pier/fsm"
	"pier/internal/disk"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// A body with invalid chunked encoding gets a 400, both from the upload's node and through a relay. The upload keeps
// the bytes before the error.
func TestInvalidChunkedEncodingReturns400(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		for _, n := range f.Nodes {
			loc := f.Begin(f.Nodes[1], "a", "")
			head := "PATCH " + loc + " HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
			f.Want(f.Raw(n, head+"3\r\nabc\r\nnonsense\r\n"), 400, apierr.UploadInvalid)
			conn := f.Dial(n, head+"3\r\ndef\r\n")
			f.Must(nil, conn.(*faultnet.Conn).CloseWrite())
			if got := apitest.ReadAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 400 ") || !strings.Contains(got,
				apierr.SizeInvalid) {
				t.Errorf("response to a stream that ends without its last chunk: %s, want 400 with %s", got, apierr.SizeInvalid)
			}
			if n == f.Nodes[1] {
				f.WantHeader(f.Do("GET", loc, nil), "Range: 0-5")
			}
		}
	})
}

// An upload succeeds even if the client sends each of its requests to a different node.
func TestUploadSucceedsAcrossDifferentNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 3, nil)
		a, b, c := f.Nodes[0], f.Nodes[1], f.Nodes[2]
		content := apitest.RandomBytes(3 << 20)
		d := digest.FromBytes(content)

		loc := f.Begin(a, "team/app", "")
		got := f.Want(f.DoOn(b, "PATCH", loc, io.MultiReader(bytes.NewReader(content[:1<<20])), "X-Request-Id: follows-me"),
			202, "")
		f.WantHeader(got, "Location: "+loc, "Range: 0-1048575", "X-Request-Id: follows-me")

		got = f.Want(f.DoOn(c, "PATCH", loc, content[:5], "Content-Range: 0-4"), 416, apierr.UploadInvalid)
		f.WantHeader(got, "Location: "+loc, "Range: 0-1048575")

		f.Want(f.DoOn(c, "PATCH", loc, content[1<<20:2<<20], "Content-Range: 1048576-2097151"), 202, "")
		f.WantHeader(f.Want(f.DoOn(b, "GET", loc, nil), 204, ""), "Range: 0-2097151")

		for _, n := range []*apitest.Node{b, c, a} {
			got = f.Want(f.DoOn(n, "PUT", loc+"?digest="+d.String(), content[2<<20:], "Content-Range: 2097152-3145727"), 201, "")
			f.WantHeader(got, "Location: /v2/team/app/blobs/"+d.String())
		}

		for _, n := range f.Nodes {
			f.WantBlob(n, "team/app", content, d)
		}

		loc = f.Begin(a, "team/app", "")
		f.Want(f.DoOn(b, "PUT", loc+"?digest="+apitest.SomeDigest, content), 400, apierr.DigestInvalid)
		f.Want(f.DoOn(b, "DELETE", loc, nil), 204, "")
		f.Want(f.DoOn(c, "GET", loc, nil), 404, apierr.UploadUnknown)

		f.Want(f.DoOn(b, "PATCH", "/v2/other/blobs/uploads/"+loc[strings.LastIndex(loc, "/")+1:], content), 404,
			apierr.UploadUnknown)
	})
}

// A request that is relayed to another node carries no credentials, because the first node has already authorized it.
// The client also can't make the nodes close the connection between them.
func TestRelayStripsCredentials(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		f.User("root")
		root := f.As("root")
		loc := f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/a/blobs/uploads/", nil, root), 202, "").Header.Get("Location")

		var relayed http.Header
		f.Nodes[0].Config.Relay = roundTripper(func(r *http.Request) (*http.Response, error) {
			relayed = r.Header.Clone()
			if r.Close {
				t.Error("the relayed request asked to close the connection between the nodes, want it kept open")
			}
			return f.Nodes[0].Transport.RoundTrip(r)
		})
		f.Nodes[0].Renew()

		f.Want(f.Do("GET", loc, nil, root, "Connection: close"), 204, "")
		if relayed == nil || relayed.Get("Authorization") != "" {
			t.Errorf("headers of the relayed request = %v, want a request without Authorization", relayed)
		}
	})
}

// A node with a full disk relays a single-request blob upload to another node. If permissions have changed in the
// meantime, the client must send the blob again.
func TestRelayedBlobMustBeResentAfterPermissionsChange(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		f.User("root")
		f.User("alice", "push:**")

		n := f.Nodes[0]
		full, err := store.Open(store.Config{Dir: n.Dir, Space: disk.NewSpace(n.Dir, disk.Reserve{Bytes: 1 << 60}, nil)})
		f.Must(full, err)
		n.UseStore(full)

		f.Must(nil, n.Log.AwaitLease(f.Context()))
		n.Log.Lag()
		f.Must(f.Nodes[1].Log.Propose(f.Context(),
			fsm.PutGrant{Grant: fsm.Grant{Subject: "alice", Right: "pull", Pattern: "b"}}))

		content := apitest.RandomBytes(1000)
		push := func() apitest.Answer {
			return f.Do("POST", "/v2/a/blobs/uploads/?digest="+apitest.DigestOf(content), content, f.As("alice"))
		}

		f.WantHeader(f.Want(push(), 503, apierr.Unavailable), "Retry-After: 3")
		f.Must(nil, n.Log.Current(f.Context()))
		f.Want(push(), 201, "")
	})
}

// containerd sends a whole layer in one request, and doesn't repeat it after status 503.
func TestSlowRelayedUploadSurvivesAChangeOfPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		f.User("root")
		f.User("alice", "push:**")

		push := func(meanwhile func()) apitest.Answer {
			opened := f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/a/blobs/uploads/", nil, f.As("alice")), 202, "")
			content := apitest.RandomBytes(1 << 20)

			body, sender := io.Pipe()
			go func() {
				_, _ = sender.Write(content[:len(content)/2])
				time.Sleep(30 * time.Second)
				meanwhile()
				_, _ = sender.Write(content[len(content)/2:])
				_ = sender.Close()
			}()

			return f.Do("PUT", opened.Header.Get("Location")+"?digest="+apitest.DigestOf(content), body, f.As("alice"))
		}

		f.Want(push(func() { f.Grant("root", "pull:b") }), 201, "")

		revoke := fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "push", Pattern: "**"}}
		f.Want(push(func() { f.Propose(revoke) }), 401, apierr.Unauthorized)
	})
}

// If an upload's owner dies while a small blob is relayed to it, the relaying node stores the blob itself.
func TestRelayingNodeStoresSmallBlobIfUploadOwnerDies(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		n := f.Nodes[0]
		n.Config.Relay = roundTripper(func(r *http.Request) (*http.Response, error) {
			_, _ = io.Copy(io.Discard, r.Body)
			return nil, io.ErrUnexpectedEOF
		})
		n.Renew()
		content := []byte("{}")
		put := func(d digest.Digest) apitest.Answer {
			return f.Do("PUT", f.Begin(f.Nodes[1], "a", "")+"?digest="+d.String(), content)
		}
		f.Want(put(digest.FromString("more than {}")), 404, apierr.UploadInvalid) // the earlier chunks are lost
		f.Want(put(digest.FromBytes(content)), 201, "")
		f.WantBlob(n, "a", content, digest.FromBytes(content))
	})
}

// An upload survives a restart of the node that stores it. Another node that relays a request for the upload waits
// until the restart is over.
func TestRelayWaitsForOwner(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		loc := f.Begin(f.Nodes[1], "a", "")
		f.SetPeer("node-1", "127.0.0.1:1")

		var tried sync.Once
		first := make(chan struct{})
		f.Nodes[0].Config.Relay = roundTripper(func(r *http.Request) (*http.Response, error) {
			resp, err := f.Nodes[0].Transport.RoundTrip(r)
			tried.Do(func() { close(first) })
			return resp, err
		})
		f.Nodes[0].Renew()

		var back sync.WaitGroup
		back.Go(func() {
			<-first
			f.SetPeer("node-1", f.Nodes[1].Peer)
		})

		f.WantHeader(f.Want(f.Do("PATCH", loc, []byte("hello")), 202, ""), "Range: 0-4")
		back.Wait()
	})
}

// If the node that stores an upload dies between the header and the body of its response, the relayed request is sent
// again.
func TestRelayedRequestIsRetriedAfterATruncatedResponse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		n, loc := f.Nodes[0], f.Begin(f.Nodes[1], "a", "")
		var first sync.Once
		n.Config.Relay = roundTripper(func(r *http.Request) (resp *http.Response, err error) {
			first.Do(func() {
				resp = &http.Response{StatusCode: 416, Body: io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))}
			})
			if resp != nil {
				return resp, nil
			}
			return n.Transport.RoundTrip(r)
		})
		n.Renew()
		f.Want(f.Do("PATCH", loc, []byte("late"), "Content-Range: 5-8"), 416, apierr.UploadInvalid)
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// A node never forwards a request that was already relayed to it. If the upload belongs to a third node, it reports the
// upload as unknown.
func TestRelayedRequestIsNotRelayedAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		loc := f.Begin(f.Nodes[0], "a", "")
		r, err := http.NewRequestWithContext(t.Context(), "GET", "http://node-1/relay"+loc, nil)
		f.Must(r, err)
		r.Header.Set(httpguard.HeaderVersion, "operator")
		resp, err := f.Nodes[0].Transport.RoundTrip(r)
		f.Must(resp, err)
		body, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		f.Want(apitest.Answer{Response: resp, Content: body}, 404, apierr.UploadUnknown)
	})
}

// If the upload's node answers before the end of the body, the client gets the answer at once.
func TestRelayForwardsAnEarlyResponseImmediately(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		loc := f.Begin(f.Nodes[1], "a", "")
		conn := f.Dial(f.Nodes[0],
			"PATCH "+loc+" HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\nContent-Range: 5-1000004\r\n\r\nabc")
		if got := apitest.ReadAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 416 ") || !strings.Contains(got,
			"Connection: close") {
			t.Errorf("response to a wrong range = %s, want 416 with Connection: close", got)
		}
	})
}

// If a client disconnects during a relayed request, the upload keeps the received bytes and accepts the next request.
func TestRelayedUploadSurvivesAClientDisconnect(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		loc := f.Begin(f.Nodes[1], "a", "")
		conn := f.Dial(f.Nodes[0],
			"PATCH "+loc+" HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n"+strings.Repeat("x", 5000))
		apitest.Eventually(t, func() error {
			if got := f.Do("GET", loc, nil).Header.Get("Range"); got != "0-4999" {
				return errors.New("the upload's Range = " + got + ", want 0-4999")
			}
			return nil
		})
		_ = conn.Close()
		f.Want(f.Do("PATCH", loc, []byte("more")), 202, "")
	})
}

// An upload whose body arrives too slowly gets status 408, even if the request is relayed to another node.
func TestSlowRelayedBodyTimesOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		loc := f.Begin(f.Nodes[1], "a", "")
		conn := f.Dial(f.Nodes[0], "PATCH "+loc+" HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\nabc")
		time.Sleep(request.BodyIdle)
		if got := apitest.ReadAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 408 ") || !strings.Contains(got,
			apierr.UploadInvalid) {
			t.Errorf("response to a slow relayed body = %s, want 408 with %s", got, apierr.UploadInvalid)
		}
		f.Want(f.Do("PATCH", loc, []byte("more")), 202, "")
	})
}

// A relayed request has one ID in the logs of both nodes.
func TestRelayKeepsRequestID(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log apitest.Buffer
		f := apitest.New(t, 2, func(c *api.Config) {
			c.AccessLog = slog.New(slog.NewTextHandler(&log, nil)).With("node", c.ID)
		})
		loc := f.Begin(f.Nodes[1], "a", "")
		id := f.Want(f.Do("PATCH", loc, []byte("hello")), 202, "").Header.Get("X-Request-Id")
		apitest.Eventually(t, func() error {
			for _, n := range f.Nodes {
				if line := fmt.Sprintf("msg=request node=%s request=%s method=PATCH ",
					n.ID, id); !strings.Contains(log.String(), line) {
					return fmt.Errorf("the access log lacks %q:\n%s", line, log.String())
				}
			}
			return nil
		})
	})
}
