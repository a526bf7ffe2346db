package promises

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/cmd/pier/clientcheck"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/testca"
	"pier/test/kit/upstream"
)

const allStepsPass = "ok ok ok ok ok"

// proxyFault is what a proxy does with a request. It may call pass to hand the request to the node.
type proxyFault func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc)

func noFault(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) { pass(w, r) }

// only applies a fault to the requests with a method whose paths contain a text.
func only(method, text string, f proxyFault) proxyFault {
	return func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) {
		if r.Method == method && strings.Contains(r.URL.Path, text) {
			f(w, r, pass)
			return
		}
		pass(w, r)
	}
}

func respond(status int, body string) proxyFault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) { http.Error(w, body, status) }
}

func setHeader(name, value string) proxyFault {
	return func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) {
		r.Header.Set(name, value)
		pass(w, r)
	}
}

// rewrite lets edit change the node's response.
func rewrite(edit func(*httptest.ResponseRecorder)) proxyFault {
	return func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) {
		response := httptest.NewRecorder()
		pass(response, r)
		edit(response)

		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		_, _ = response.Body.WriteTo(w)
	}
}

// trickle sends a download in pieces of 128 KiB, with a pause after each.
func trickle(pause time.Duration) proxyFault {
	return func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) {
		response := httptest.NewRecorder()
		pass(response, r)

		for response.Body.Len() > 0 {
			_, _ = w.Write(response.Body.Next(128 << 10))
			_ = http.NewResponseController(w).Flush()

			select {
			case <-time.After(pause):
			case <-r.Context().Done():
				return
			}
		}
	}
}

// checkedSite is a cluster with the image team/large:1 and a robot that may push it. Its proxies lead to the first
// node.
type checkedSite struct {
	*securedCluster
	ca      *testca.Pair
	options clientcheck.Options

	mu      sync.Mutex
	uploads []string // the locations of all uploads that were opened through a proxy
}

func startCheckedSite(t *testing.T, nodes int) *checkedSite {
	c := harness.StartWithFlags(t, "--trusted-proxies=127.0.0.0/8", make([]string, nodes)...)
	user := client.UserRequest{Name: "first", Password: "a password"}
	c.Must(client.AddUser.Run(t.Context(), c.Nodes[0].Control(), user))

	s := &checkedSite{securedCluster: &securedCluster{Cluster: c}, ca: testca.NewCA("root", 24*time.Hour)}
	s.root = s.robot("pusher", "push:**")
	s.push(harness.NewImage("team/large", "1", 1<<20))

	login := client.Login{Robot: s.root.name, Token: s.root.secret, CA: s.ca.PEM()}
	s.options = clientcheck.Options{Repository: "team/large", Reference: "1", Login: login, Dial: c.DialContext}
	s.options.Server = s.proxy(noFault)
	return s
}

func (s *checkedSite) push(img harness.Image) { s.Must(s.Nodes[0].As(s.root.basic()).Push(img)) }

func (s *checkedSite) certificate() *testca.Pair {
	return s.ca.Sign(&x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
}

// serve starts a server, and returns its URL. Without a certificate, the server uses plain HTTP.
func (s *checkedSite) serve(certificate *testca.Pair, handler http.Handler) string {
	listener, err := s.Net.Of("proxy").Listen(s.Net.Address())
	s.Must(err)

	scheme := "http://"
	if certificate != nil {
		scheme = "https://"
		listener = tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{*certificate.TLS()}})
	}

	server := &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}
	go func() { _ = server.Serve(listener) }()
	s.T.Cleanup(func() { _ = server.Close() })
	return scheme + listener.Addr().String()
}

// proxy starts a reverse proxy with a fault, and returns its URL.
func (s *checkedSite) proxy(f proxyFault) string {
	node, err := url.Parse(s.Nodes[0].URL())
	s.Must(err)

	reverse := httputil.NewSingleHostReverseProxy(node)
	reverse.Transport = &http.Transport{DialContext: s.DialContext, DisableKeepAlives: true}
	reverse.ErrorLog = log.New(io.Discard, "", 0)
	reverse.ModifyResponse = func(response *http.Response) error {
		s.mu.Lock()
		defer s.mu.Unlock()

		if response.StatusCode == http.StatusAccepted {
			s.uploads = append(s.uploads, response.Header.Get("Location"))
		}
		return nil
	}

	return s.serve(s.certificate(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("X-Forwarded-Proto", "https")
		f(w, r, reverse.ServeHTTP)
	}))
}

// want runs a check, and compares the statuses of its steps. One of the steps must mention text.
func (s *checkedSite) want(what string, o clientcheck.Options, statuses, text string) {
	s.T.Helper()

	report, err := clientcheck.Run(s.T.Context(), o)
	s.Must(err)

	var got []string
	for _, step := range report.Steps {
		got = append(got, step.Status)
	}

	isRight := strings.Join(got, " ") == statuses && strings.Contains(fmt.Sprint(report.Steps), text)
	isSummedUp := report.OK != strings.Contains(statuses, "failed") && report.Complete == (statuses == allStepsPass)
	if !isRight || !isSummedUp {
		s.T.Errorf("%s: the report is %+v, want %s and %q", what, report, statuses, text)
	}
}

func (s *checkedSite) at(server string) clientcheck.Options {
	o := s.options
	o.Server = server
	return o
}

func (s *checkedSite) wantNoUploads() {
	s.T.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, location := range s.uploads {
		if _, _, err := s.Nodes[0].As(s.root.basic()).Want(http.StatusNotFound, "GET", location, nil); err != nil {
			s.T.Errorf("a check has left its upload behind: %v", err)
		}
	}
}

// failingWork returns the doctor's findings about work that keeps failing.
func (s *checkedSite) failingWork() []client.Finding {
	findings, err := client.Diagnose.Do(s.T.Context(), s.Nodes[0].Control(), client.None{})
	s.Must(err)
	return slices.DeleteFunc(findings, func(f client.Finding) bool { return !f.IsFailingWork() })
}

func TestClientCheckNamesEachFaultOfTheWay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCheckedSite(t, 1)

		const (
			noConnection = "failed skipped skipped skipped skipped"
			noLogin      = "ok failed skipped skipped skipped"
			noUpload     = "ok ok failed skipped ok"
			noPull       = "ok ok ok ok failed"
		)

		cut := func(_ http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
			_, _ = io.CopyN(io.Discard, r.Body, 128<<10)
			panic(http.ErrAbortHandler)
		}
		hang := func(http.ResponseWriter, *http.Request, http.HandlerFunc) { <-t.Context().Done() }
		shorten := func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) {
			data, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(data[:1000]))
			pass(w, r)
		}
		throttle := func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) {
			var data bytes.Buffer
			for err := error(nil); err == nil; time.Sleep(time.Second) {
				_, err = io.CopyN(&data, r.Body, 64<<10)
			}
			r.Body = io.NopCloser(&data)
			pass(w, r)
		}
		damage := rewrite(func(r *httptest.ResponseRecorder) { r.Body.Bytes()[r.Body.Len()-5]++ })
		relocate := rewrite(func(r *httptest.ResponseRecorder) {
			r.Header().Set("Location", "https://127.0.0.1:1"+r.Header().Get("Location"))
		})
		denial := respond(http.StatusForbidden, `{"errors":[{"code":"DENIED","message":"no"}]}`)
		stripped := setHeader("Authorization", "")
		forbid := respond(http.StatusForbidden, "")
		dropQuery := func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) {
			r.URL.RawQuery = ""
			pass(w, r)
		}
		errorPage := rewrite(func(r *httptest.ResponseRecorder) {
			r.Header().Del("Content-Length")
			r.Body = bytes.NewBufferString("<h1>Sorry</h1>")
		})

		for what, c := range map[string]struct {
			fault          proxyFault
			statuses, text string
		}{
			"no fault":              {noFault, allStepsPass, "logged in as pusher"},
			"slow downloads":        {only("GET", "/blobs/", trickle(10*time.Second)), allStepsPass, ""},
			"slow uploads":          {only("PATCH", "", throttle), allStepsPass, ""},
			"firewalled port":       {hang, noConnection, "for 15s"},
			"no node":               {respond(http.StatusBadGateway, ""), noConnection, "no working node"},
			"stripped credentials":  {stripped, noLogin, "Authorization"},
			"stripped tokens":       {only("GET", "/v2/", stripped), noLogin, "Authorization"},
			"Host without its port": {setHeader("X-Forwarded-Host", "127.0.0.1"), noLogin, "Host header"},
			"no sign of HTTPS":      {setHeader("X-Forwarded-Proto", "http"), noConnection, "X-Forwarded-Proto"},
			"forbidden PATCH":       {only("PATCH", "", forbid), noUpload, "refuses PATCH"},
			"forbidden PUT":         {only("PUT", "", forbid), noUpload, "refuses PUT"},
			"forbidden DELETE":      {only("DELETE", "", forbid), noUpload, "refuses DELETE"},
			"forbidden HEAD":        {only("HEAD", "/manifests/", forbid), noPull, "refuses HEAD"},
			"forbidden manifests":   {only("PUT", "/manifests/", forbid), noUpload, "refuses PUT"},
			"forbidden blob HEAD":   {only("HEAD", "/blobs/", forbid), noUpload, "refuses HEAD"},
			"PUT denied in JSON":    {only("PUT", "", denial), noUpload, "the account may push"},
			"dropped query":         {only("GET", "/v2/", dropQuery), noUpload, "question mark"},
			"own error pages":       {only("PUT", "", errorPage), allStepsPass, ""},
			"errors as successes":   {only("PUT", "", respond(http.StatusOK, "")), noUpload, "changes the status"},
			"forbidden POST":        {only("POST", "", denial), noUpload, "the account may push"},
			"unsupported POST":      {only("POST", "", respond(http.StatusMethodNotAllowed, "")), noUpload, "refuses POST"},
			"body limit":            {only("PATCH", "", respond(http.StatusRequestEntityTooLarge, "")), noUpload, "size"},
			"cut upload":            {only("PATCH", "", cut), noUpload, "large uploads"},
			"stalled upload":        {only("PATCH", "", hang), noUpload, "large uploads"},
			"shortened upload":      {only("PATCH", "", shorten), noUpload, "shortens uploads"},
			"wrong Location":        {only("POST", "", relocate), noUpload, "Location"},
			"stalled download":      {only("GET", "/blobs/", trickle(time.Hour)), noPull, "stalls downloads"},
			"damaged layer":         {only("GET", "/blobs/", damage), noPull, "doesn't match its digest"},
			"damaged manifest":      {only("GET", "/manifests/", damage), noPull, "doesn't match its digest"},
		} {
			s.want(what, s.at(s.proxy(c.fault)), c.statuses, c.text)
		}

		intermediate := s.ca.Sign(&x509.Certificate{IsCA: true, BasicConstraintsValid: true})
		withoutChain := intermediate.Sign(&x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
		misnamed := s.ca.Sign(&x509.Certificate{DNSNames: []string{"other.lan"}})
		s.want("missing intermediate", s.at(s.serve(withoutChain, nil)), noConnection, "intermediate")
		s.want("wrong name", s.at(s.serve(misnamed, nil)), noConnection, "another name")
		s.want("closed port", s.at("https://127.0.0.1:1"), noConnection, "UNREACHABLE")

		s.wantNoUploads()
		if findings := s.failingWork(); len(findings) > 0 {
			t.Errorf("after the checks, the failing work is %+v, want none", findings)
		}
	})
}

func TestClientCheckSendsCredentialsOnlyToItsServer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCheckedSite(t, 1)

		refuseCredentials := func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) {
			if r.Header.Get("Authorization") != "" {
				t.Errorf("another server got credentials with %s %s, want none", r.Method, r.URL)
			}
			r.Header.Set("Authorization", s.root.basic())
			pass(w, r)
		}
		other := s.proxy(refuseCredentials)

		withRealm := func(origin string) clientcheck.Options {
			return s.at(s.proxy(only("GET", "/v2/", rewrite(func(r *httptest.ResponseRecorder) {
				r.Header().Set("WWW-Authenticate", `Bearer realm="`+origin+`/token"`)
			}))))
		}
		s.want("another login address", withRealm(other), allStepsPass, "tested without credentials")
		s.want("a login without TLS", withRealm(s.Nodes[0].URL()), "ok failed skipped skipped skipped", "without TLS")

		redirecting := func(path, origin string) clientcheck.Options {
			return s.at(s.proxy(only("GET", path, func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
				http.Redirect(w, r, origin+r.URL.Path+"?signature=secret", http.StatusTemporaryRedirect)
			})))
		}
		s.want("a bucket", redirecting("/blobs/", other), allStepsPass, "")
		s.want("a blocked bucket", redirecting("/blobs/", "https://127.0.0.1:1"), "ok ok ok ok failed", "the bucket")
		s.want("a redirected login", redirecting("/token", other), "ok failed skipped skipped skipped", "redirects")
	})
}

func TestClientCheckSaysWhatItSkipsOrCannotProve(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCheckedSite(t, 1)
		control := s.Nodes[0].Control()
		const pullOnly = "ok ok skipped skipped ok"

		as := func(name, secret string) clientcheck.Options {
			o := s.options
			o.Login = client.Login{Robot: name, Token: secret, CA: s.ca.PEM()}
			return o
		}
		of := func(img harness.Image) clientcheck.Options {
			o := s.options
			o.Repository = img.Repo
			o.Reference = cmp.Or(img.Tag, img.Digest.String())
			return o
		}

		reader := as(client.AnyAccount, s.robot("reader", "pull:**").secret)
		s.want("a robot that may only pull", reader, pullOnly, "may not push")
		s.want("a wrong token", as(client.AnyAccount, "wrong"), "ok failed skipped skipped skipped", "UNAUTHORIZED")
		s.want("no account", as("", ""), "ok ok skipped skipped failed", "needs an account")
		s.Must(client.AddGrant.Run(t.Context(), control, grant("anonymous", "pull:team/**")))
		s.want("a public image", as("", ""), pullOnly, "anonymous")

		user, err := client.New(client.Options{Server: s.Nodes[0].URL(), Dial: s.DialContext}).
			LogIn(t.Context(), "first", "a password")
		s.Must(err)
		s.want("a user's saved login", as("", user.Token), allStepsPass, "logged in as first")

		small := harness.NewMultiPlatformImage("team/small", "1", 1000)
		s.want("a missing image", of(small), "ok ok ok ok failed", "MANIFEST_UNKNOWN")
		s.push(small)
		s.want("a small multi-platform image", of(small), allStepsPass, "too small")
		small.Tag = ""
		s.want("a digest", of(small), allStepsPass, "")

		hub := &upstream.Registry{}
		mirrored := harness.NewImage("app", "1", 1000)
		hub.Put(mirrored.Repo, mirrored.Tag, mirrored.Manifest, mirrored.Blobs)
		settings := client.UpstreamSettings{"url": s.serve(nil, hub)}
		s.Must(client.AddUpstream.Run(t.Context(), control, client.UpstreamRequest{Name: "hub.example", Settings: settings}))
		mirrored.Repo = "hub.example/app"
		s.want("a mirrored image", of(mirrored), allStepsPass, "")

		s.Must(client.SetPolicy.Run(t.Context(), control, client.Policy{Pattern: "team/small", Quota: 100_000}))
		s.want("a full quota", of(small), pullOnly, "quota")

		signer := client.Signer{Name: "release", Keys: []string{cosign.NewKey().Public()}}
		s.Must(client.AddSigner.Run(t.Context(), control, signer))
		s.Must(client.SetPolicy.Run(t.Context(), control, client.Policy{Pattern: "team/large", Signers: []string{"release"}}))
		s.want("an unsigned image", reader, "ok ok skipped skipped failed", "sign the image")
		s.want("an unsigned image for its pusher", s.options, allStepsPass, "not signed")

		s.wantNoUploads()
	})
}

func TestClientCheckOutlastsItsToken(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCheckedSite(t, 1)
		s.push(harness.NewImage("team/large", "1", 4<<20, 4<<20, 4<<20, 1<<20))

		began := time.Now()
		s.want("a slow pull", s.at(s.proxy(only("GET", "/blobs/", trickle(10*time.Second)))), allStepsPass, "")
		if took := time.Since(began); took < 16*time.Minute {
			t.Errorf("the pull took %s on the fake clock, want it to outlast a token", took)
		}
	})
}

func TestClientCheckDoesNotHideTheFailuresOfOtherClients(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCheckedSite(t, 1)
		node := s.Nodes[0].As(s.root.basic())

		broken := s.NewFragileImage("team/broken", "1")
		s.push(broken)
		repair := s.Nodes[0].MakeUnreadable(broken)
		defer repair()

		for range 4 {
			s.want("a sound image", s.options, allStepsPass, "")
			s.want("a sound image, from a second site", s.options, allStepsPass, "")
			if node.Pull(broken) == nil {
				t.Fatal("the pull of an unreadable image succeeded, want a failure")
			}
			time.Sleep(time.Minute)
		}

		findings := s.failingWork()
		if !slices.ContainsFunc(findings, func(f client.Finding) bool { return f.Check == "layer-pulls" }) {
			t.Errorf("after four failed pulls, the findings are %+v, want one about the pulls of layers", findings)
		}
	})
}

func TestClientCheckDoesNotHideAProxyThatRefusesLargerLayers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCheckedSite(t, 1)

		for range 5 {
			for range 3 {
				s.want("a small upload", s.options, allStepsPass, "")
				time.Sleep(time.Minute)
			}

			// The proxy passes on the opening of a client's upload, and refuses its data.
			_, _, err := s.Nodes[0].As(s.root.basic()).Want(http.StatusAccepted, "POST", "/v2/team/large/blobs/uploads/", nil,
				"X-Forwarded-For", "192.0.2.1", "X-Forwarded-Proto", "https")
			s.Must(err)
		}
		time.Sleep(2 * time.Minute)

		if findings := s.failingWork(); len(findings) != 1 || findings[0].Check != "proxied-uploads" {
			t.Errorf("after five refused layers, the failing work is %+v, want the uploads through the proxy", findings)
		}
	})
}

func TestClientCheckLeavesNoFindingAfterARepair(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCheckedSite(t, 1)
		fragile := s.NewFragileImage("team/large", "1")
		s.push(fragile)

		repair := s.Nodes[0].MakeUnreadable(fragile)
		for range 3 {
			s.want("an unreadable image", s.options, "ok ok ok ok failed", "")
			time.Sleep(time.Minute)
		}

		repair()
		for range 3 {
			s.want("a repaired image", s.options, allStepsPass, "")
			time.Sleep(time.Minute)
		}

		if findings := s.failingWork(); len(findings) > 0 {
			t.Errorf("after the repair, the failing work is %+v, want none", findings)
		}
	})
}

func TestClientCheckRepeatsWhatARestartBreaks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCheckedSite(t, 1)

		var failed sync.Map
		failOnce := func(w http.ResponseWriter, r *http.Request, pass http.HandlerFunc) {
			if _, hasFailed := failed.LoadOrStore(r.Method, true); hasFailed {
				pass(w, r)
				return
			}
			http.Error(w, "", http.StatusGatewayTimeout)
		}
		s.want("brief failures", s.at(s.proxy(failOnce)), allStepsPass, "")

		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		interrupting := s.proxy(only("PATCH", "", func(http.ResponseWriter, *http.Request, http.HandlerFunc) { interrupt() }))
		if _, err := clientcheck.Run(ctx, s.at(interrupting)); !errors.Is(err, context.Canceled) {
			t.Errorf("an interrupted check returned %v, want context.Canceled", err)
		}

		s.wantNoUploads()
	})
}

// A node reports a lost quorum in different words at first than once it has been alone for ten seconds.
func TestClientsCanTellALostQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCheckedSite(t, 3)
		s.Nodes[1].Kill()
		s.Nodes[2].Kill()

		var stale atomic.Value
		api := client.New(client.Options{
			Server: s.Nodes[0].URL(), Login: s.options.Login, Dial: s.DialContext,
			NoteStale: func(reason string) { stale.Store(reason) },
		})
		ctx, control := t.Context(), s.Nodes[0].Control()
		img := harness.NewImage("team/large", "2", 10)

		requests := map[string]func() error{
			"a change": func() error { return client.AddRobot.Run(ctx, control, client.RobotRequest{Name: "new"}) },
			"a handover": func() error {
				return client.TransferLeadership.Run(ctx, control, client.TransferRequest{})
			},
			"an import": func() error {
				open := func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("x")), nil }
				return api.PushBlob(ctx, img.Repo, model.Blob{Digest: digest.FromString("x"), Size: 1}, open)
			},
		}

		// The node has a lease at first, and then refuses even to connect.
		for _, steps := range []string{"ok ok failed skipped failed", "failed skipped skipped skipped skipped"} {
			var running sync.WaitGroup
			for what, send := range requests {
				running.Go(func() {
					if err := send(); client.CodeOf(err) != client.CodeNoQuorum {
						t.Errorf("%s without a quorum failed with %s (%v), want NO_QUORUM", what, client.CodeOf(err), err)
					}
				})
			}
			running.Go(func() { s.want("no quorum", s.options, steps, "NO_QUORUM") })
			running.Wait()
		}

		s.Must(client.ServeStale.Run(ctx, control, client.ServeStaleRequest{}))
		s.want("no quorum, on the operator's word", s.options, "ok ok failed skipped ok", "NO_QUORUM")

		err := client.InspectImage.Run(ctx, api, client.InspectRequest{Repository: img.Repo, Tag: img.Tag})
		if stale.Load() != model.StaleNoQuorum {
			t.Errorf("the response %q is marked as %q, want %s", err, stale.Load(), model.StaleNoQuorum)
		}

		stale.Store("")
		stranger := client.New(client.Options{
			Server: s.Nodes[0].URL(), Login: client.Login{Robot: "new", Token: "unknown"}, Dial: s.DialContext,
			NoteStale: func(reason string) { stale.Store(reason) },
		})
		err = client.InspectImage.Run(ctx, stranger, client.InspectRequest{Repository: img.Repo, Tag: img.Tag})
		if stale.Load() != model.StaleNoQuorum {
			t.Errorf("the denial %q is marked as %q, want %s", err, stale.Load(), model.StaleNoQuorum)
		}

		// Later versions may reword their messages, so the detail must tell by itself.
		body, _, err := s.Nodes[0].As(s.root.basic()).Want(http.StatusRequestTimeout, "POST", "/v2/a/blobs/uploads/", nil)
		if s.Must(err); !strings.Contains(string(body), `"no_quorum":true`) {
			t.Errorf("the refusal of an upload is %s, want the detail no_quorum", body)
		}

		s.Nodes[1].Start()
		s.Nodes[2].Start()
		s.WaitReady()
	})
}
