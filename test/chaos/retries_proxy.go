package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/testca"
)

// requestKind names a step of a push or a pull. faultProxy.classify returns further kinds, which need no special cases.
type requestKind string

const (
	postUpload  requestKind = "POST upload"
	patchLayer  requestKind = "PATCH layer"
	putLayer    requestKind = "PUT layer"
	getLayer    requestKind = "GET layer"
	headConfig  requestKind = "HEAD config"
	patchConfig requestKind = "PATCH config"
	putConfig   requestKind = "PUT config"
)

// httpFault is an error response, or a broken connection if status is 0.
type httpFault struct {
	name   string
	status int
	// code is the registry's error code. Responses that come from a load balancer have none.
	code string
	// reset ends the connection with a TCP reset, and midway ends it in the middle of the layer.
	reset, midway bool
}

func connectionFaults() []httpFault {
	return []httpFault{{name: "closed"}, {name: "reset", reset: true}}
}

func statusFaults() []httpFault {
	return []httpFault{
		statusFault(408, "UNAVAILABLE"), statusFault(429, "TOOMANYREQUESTS"), statusFault(500, "UNKNOWN"),
		statusFault(502, ""), statusFault(503, "UNAVAILABLE"), statusFault(504, ""),
	}
}

func uploadFaults() []httpFault {
	return []httpFault{
		statusFault(404, "BLOB_UPLOAD_UNKNOWN"), statusFault(404, "BLOB_UPLOAD_INVALID"),
		statusFault(416, "BLOB_UPLOAD_INVALID"),
	}
}

func statusFault(status int, code string) httpFault {
	return httpFault{name: fmt.Sprint(status, " ", code), status: status, code: code}
}

func (f httpFault) inject(w http.ResponseWriter) {
	switch {
	case f.status == 0:
		f.breakConnection(w)
	case f.code == "":
		http.Error(w, http.StatusText(f.status), f.status)
	default:
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(f.status)
		_, _ = fmt.Fprintf(w, `{"errors": [{"code": %q, "message": "injected fault"}]}`, f.code)
	}
}

func (f httpFault) breakConnection(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}

	if f.reset {
		conn = conn.(*tls.Conn).NetConn()
		_ = conn.(*net.TCPConn).SetLinger(0)
	}
	_ = conn.Close()
}

// attempt is a request of the kind that a case is about.
type attempt struct {
	time     time.Time
	path     string
	bodySize int
	hasRange bool
}

// faultProxy serves one retryCase over HTTP/1.1. It reads each request to its end, and then forwards or fails it.
type faultProxy struct {
	node    *node
	repo    string
	onFault func()
	// clientErr is the result of the client's command.
	clientErr error

	mu sync.Mutex
	retryCase
	// config is the digest of the image's configuration, once a client has uploaded it.
	config digest.Digest
	// kinds lists the kinds of request that the client has sent.
	kinds            []requestKind
	attempts         []attempt
	followedLocation bool
}

// After a PATCH, the proxy replaces uploadsPath with movedPath in the Location, to see whether the client follows.
const (
	uploadsPath = "/blobs/uploads/"
	movedPath   = uploadsPath + "moved-"
)

// listen serves HTTPS on a new port, and returns the registry's host and port.
func (p *faultProxy) listen(certificate *testca.Pair) (registry string, stop func(), err error) {
	listener, err := tls.Listen("tcp", balancerIP+":0", &tls.Config{Certificates: []tls.Certificate{*certificate.TLS()}})
	if err != nil {
		return "", nil, err
	}

	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: p, ErrorLog: discardLog()}}
	server.Start()

	return strings.Replace(listener.Addr().String(), balancerIP, balancerName, 1), func() {
		server.CloseClientConnections()
		server.Close()
	}, nil
}

func discardLog() *log.Logger { return log.New(io.Discard, "", 0) }

// arm starts the case, and forgets the requests that prepared it.
func (p *faultProxy) arm(c retryCase) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.retryCase = c
	p.kinds = nil
}

func (p *faultProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))

	if mustFail := p.record(r, body); !mustFail {
		p.forward(w, r)
		return
	}

	p.onFault()
	if p.fault.midway {
		p.forwardHalf(w, r)
	}
	p.fault.inject(w)
}

func (p *faultProxy) forward(w http.ResponseWriter, r *http.Request) {
	proxy := httputil.ReverseProxy{
		Transport: p.node.cluster.client.Transport,
		ErrorLog:  discardLog(),
		Rewrite: func(request *httputil.ProxyRequest) {
			request.SetXForwarded()
			request.Out.URL.Scheme = "http"
			request.Out.URL.Host = p.node.ip + ":5000"
			request.Out.URL.Path = strings.Replace(r.URL.Path, movedPath, uploadsPath, 1)

			// BuildKit ignores the port when it looks for a layer to mount, and would upload nothing.
			if r.URL.Query().Has("mount") {
				request.Out.URL.RawQuery = ""
			}
		},
		ModifyResponse: func(resp *http.Response) error {
			if r.Method == http.MethodPatch {
				resp.Header.Set("Location", strings.Replace(resp.Header.Get("Location"), uploadsPath, movedPath, 1))
			}
			return nil
		},
	}
	proxy.ServeHTTP(w, r)
}

// forwardHalf withholds the second half of the layer, also from a client that resumes its download.
func (p *faultProxy) forwardHalf(w http.ResponseWriter, r *http.Request) {
	whole := httptest.NewRecorder()
	p.forward(whole, r)

	maps.Copy(w.Header(), whole.Header())
	w.WriteHeader(whole.Code)
	_, _ = w.Write(whole.Body.Next(max(0, whole.Body.Len()-retryLayer/2)))
	_ = http.NewResponseController(w).Flush()

	// A reset would discard the bytes that are still on their way.
	p.node.cluster.pause(100 * time.Millisecond)
}

// record notes a request, and reports whether it must fail.
func (p *faultProxy) record(r *http.Request, body []byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if strings.Contains(r.URL.Path, uploadsPath) && json.Valid(body) {
		p.config = digest.FromBytes(body)
	}
	if strings.Contains(r.URL.Path, movedPath) {
		p.followedLocation = true
	}

	kind := p.classify(r, body)
	if !slices.Contains(p.kinds, kind) {
		p.kinds = append(p.kinds, kind)
	}
	if kind != p.request {
		return false
	}

	p.attempts = append(p.attempts, attempt{time.Now(), r.URL.Path, len(body), r.Header.Get("Range") != ""})
	switch p.persistence {
	case once:
		return len(p.attempts) == 1
	case oneUpload:
		return r.URL.Path == p.attempts[0].path
	default:
		return true
	}
}

// classify returns the kind of a request. The caller must hold p.mu.
func (p *faultProxy) classify(r *http.Request, body []byte) requestKind {
	namesConfig := p.config != "" && strings.Contains(r.URL.String(), p.config.Encoded())

	switch path := r.URL.Path; {
	case path == "/v2/":
		return "ping"
	case strings.HasSuffix(path, "/token"):
		return "token"
	case strings.Contains(path, "/manifests/"):
		return requestKind(r.Method + " manifest")
	case !strings.Contains(path, "/blobs/"):
		return requestKind(r.Method + " other")
	case r.Method == http.MethodPost:
		return postUpload
	case namesConfig || json.Valid(body):
		return requestKind(r.Method + " config")
	default:
		return requestKind(r.Method + " layer")
	}
}

// summary describes the client's attempts. Call it after the proxy has stopped.
func (p *faultProxy) summary() string {
	if len(p.attempts) == 0 {
		return fmt.Sprint("not sent; the client's error: ", p.clientErr)
	}

	result := "succeeds"
	if errors.Is(p.clientErr, context.DeadlineExceeded) {
		result = "is still running after " + seconds(commandTimeout)
	} else if p.clientErr != nil {
		result = "fails"
	}

	first, last := p.attempts[0], p.attempts[len(p.attempts)-1]
	if len(p.attempts) == 1 {
		return result + ", 1 attempt"
	}
	result += fmt.Sprintf(", %d attempts in %s", len(p.attempts), seconds(last.time.Sub(first.time)))

	paths := map[string]bool{}
	for _, a := range p.attempts {
		paths[a.path] = true
	}
	if len(paths) > 1 {
		result += fmt.Sprintf(", %d uploads", len(paths))
	}

	isShorter := func(a attempt) bool { return a.bodySize < first.bodySize }
	if slices.ContainsFunc(p.attempts, isShorter) {
		result += ", not always with the whole body"
	}
	if slices.ContainsFunc(p.attempts[1:], func(a attempt) bool { return a.hasRange }) {
		result += ", resumes with Range"
	}
	return result
}
