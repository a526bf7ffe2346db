package promises

import (
	"context"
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
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/datadir"
	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

const backupURL = "s3://images/backups"

// backupSite is a single node that is backed up to the store, through a proxy in front of its control socket.
type backupSite struct {
	*site
	keys    backup.Options
	node    *client.Client
	breaker *breaker
}

func newBackupSite(t *testing.T, isEncrypted bool) *backupSite {
	s := &backupSite{site: newSite(t, 1, fakes3.New(t)), breaker: new(breaker)}
	s.keys.Dial = s.DialContext
	if isEncrypted {
		s.useNewKey()
	}

	toSocket := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return s.DialContext(ctx, "unix", filepath.Join(s.Nodes[0].Dir, datadir.SocketFile))
	}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "pier"})
	proxy.Transport = &http.Transport{DialContext: toSocket}
	proxy.ErrorLog = log.New(io.Discard, "", 0)

	listener, err := s.Net.Of("proxy").Listen("127.0.0.1:0")
	s.Must(err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: s.breaker.around(proxy)}}
	server.Start()
	t.Cleanup(func() { _ = server.Config.Close() })

	s.node = client.New(client.Options{Server: server.URL, Dial: s.DialContext})
	s.s3.Intercept(".", s.breaker.around(s.s3.Store))
	return s
}

func (s *backupSite) useNewKey() {
	key, err := age.GenerateX25519Identity()
	s.Must(err)

	s.keys.EncryptTo = []string{key.Recipient().String()}
	s.keys.Identity = filepath.Join(s.T.TempDir(), "key")
	s.Must(os.WriteFile(s.keys.Identity, []byte(key.String()), 0o600))
}

func (s *backupSite) target() *backup.Target {
	target, err := backup.Open(backupURL, s.keys)
	s.Must(err)
	return target
}

// create makes a backup, and keeps one for each of two months.
func (s *backupSite) create() error {
	keep, err := backup.ParseKeep("2m")
	s.Must(err)

	point, err := s.target().RunAndExpire(s.T.Context(), s.node, keep, noProgress)
	if len(point.Missing) > 0 {
		s.T.Errorf("the backup lacks %v, want a complete backup or none", point.Missing)
	}
	return err
}

// verify expects an intact target.
func (s *backupSite) verify() (files int, err error) {
	result, err := s.target().Verify(s.T.Context())
	if len(result.Faults) > 0 {
		s.T.Errorf("the verification has found %q, want no fault in intact backups", result.Faults)
	}
	return result.Files, err
}

// restore restores the newest backup before a time into dir. If that succeeds, it checks the blobs of an image.
func (s *backupSite) restore(dir string, at time.Time, want harness.Image) error {
	target := s.target()
	point, err := target.Find(s.T.Context(), at)
	if err != nil {
		return err
	}

	pathOf := func(d digest.Digest) string { return filepath.Join(dir, d.Encoded()) }
	lost, err := target.Restore(s.T.Context(), point, filepath.Join(dir, "state"), pathOf, noProgress)
	if err != nil {
		return err
	}

	for d := range want.Blobs {
		if content, _ := os.ReadFile(pathOf(d)); digest.FromBytes(content) != d || len(lost) > 0 {
			s.T.Errorf("the restore has lost %v or %s, want all blobs of %s", lost, d, want.Repo)
		}
	}
	return nil
}

// backUpAndPurge returns an image that only the new backup has.
func (s *backupSite) backUpAndPurge(repo string) harness.Image {
	img := s.push(repo)
	s.Must(s.create())
	call(s.site, client.Purge, client.PurgeRequest{Repository: img.Repo, Digest: img.Digest.String()})
	return img
}

// fault is a way in which a request fails. cause matches the errors that name it.
type fault struct {
	name, cause string
	serve       func(next http.Handler) http.HandlerFunc
}

func instead(handler http.HandlerFunc) func(http.Handler) http.HandlerFunc {
	return func(http.Handler) http.HandlerFunc { return handler }
}

// hangUp carries out a request, but doesn't respond.
func hangUp(next http.Handler) http.HandlerFunc {
	return func(_ http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	}
}

// truncate sends only the first half of a response's body.
func truncate(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		response := httptest.NewRecorder()
		next.ServeHTTP(response, r)
		body := response.Body.Bytes()

		maps.Copy(w.Header(), response.Header())
		w.Header().Set("Content-Length", fmt.Sprint(len(body)))
		w.WriteHeader(response.Code)
		_, _ = w.Write(body[:len(body)/2])
	}
}

var faults = []fault{
	{"a proxy's 404", "404 page not found", instead(http.NotFound)},
	{"403", "AccessDenied", instead(fakes3.Refuse(http.StatusForbidden, "AccessDenied"))},
	{"503", "SlowDown", instead(fakes3.Refuse(http.StatusServiceUnavailable, "SlowDown"))},
	{"a broken connection", "Connection closed|no answer from the node", hangUp},
	{"a truncated body", "unexpected EOF|Connection closed", truncate},
}

// breaker names the requests of a command, and fails one of them. A lasting fault also fails all later requests.
type breaker struct {
	mu        sync.Mutex
	seen      []string
	victim    string
	fault     fault
	isLasting bool
}

// variableParts matches the name of a lock, and the day and time of a backup.
var variableParts = regexp.MustCompile(`writers/.*|\d\dT\d{6}Z`)

// reset prepares for the next command, and returns the requests of the previous one.
func (b *breaker) reset(victim string, f fault, isLasting bool) []string {
	b.mu.Lock()
	defer b.mu.Unlock()

	seen := b.seen
	b.seen = nil
	b.victim = victim
	b.fault = f
	b.isLasting = isLasting
	return seen
}

func (b *breaker) around(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { b.route(r, next).ServeHTTP(w, r) }
}

func (b *breaker) route(r *http.Request, next http.Handler) http.Handler {
	b.mu.Lock()
	defer b.mu.Unlock()

	name := variableParts.ReplaceAllString(r.Method+" "+r.URL.RequestURI(), "*")
	for slices.Contains(b.seen, name) {
		name += " again"
	}
	b.seen = append(b.seen, name)

	if name == b.victim || (b.isLasting && slices.Contains(b.seen, b.victim)) {
		return b.fault.serve(next)
	}
	return next
}

func TestCommandsSurviveOrNameAFaultInEachRequest(t *testing.T) {
	t.Parallel()

	for _, isEncrypted := range tier.Pick([]bool{true}, []bool{true, false}) {
		for _, f := range tier.Pick(faults[:1], faults) {
			bubble.Run(t, fmt.Sprintf("%s, encrypted=%t", f.name, isEncrypted), func(t *testing.T) {
				testFault(newBackupSite(t, isEncrypted), f)
			})
		}
	}
}

func testFault(s *backupSite, f fault) {
	old := s.backUpAndPurge("last-month")
	lastMonth := time.Now().Add(time.Hour)

	s.Nodes[0].Stop()
	<-time.After(35 * 24 * time.Hour)
	s.Nodes[0].Start()
	s.WaitReady()

	s.backUpAndPurge("expiring")
	current := s.push("current", 100, 300_000)

	s.failEachRequest(f, func(string) error { return s.create() }, func(dir string) error {
		return errors.Join(s.restore(dir, lastMonth, old), s.restore(dir, time.Time{}, current))
	})

	s.failEachRequest(f, func(string) error {
		files, err := s.verify()
		if want := len(old.Blobs) + len(current.Blobs); err == nil && files != want {
			s.T.Errorf("the verification has read %d files, want %d", files, want)
		}
		return err
	}, nil)

	s.failEachRequest(f, func(dir string) error { return s.restore(dir, time.Time{}, current) }, nil)
}

var blame = regexp.MustCompile(`damaged|corrupt|tamper|missing|not exist|no backup|aren't encrypted|other files`)

// failEachRequest runs a command once for each of its requests, always on the same objects and in an empty directory.
// It repeats a command that has failed, and then calls check, unless that is nil.
func (s *backupSite) failEachRequest(f fault, command, check func(dir string) error) {
	objects := make(map[string][]byte)
	for _, key := range s.s3.Keys("") {
		objects[key] = s.s3.Get(key)
	}

	s.breaker.reset("", f, false)
	s.Must(command(s.T.TempDir()))
	requests := s.breaker.reset("", f, false)

	// Only a lasting fault gets past the retries. The long tier tries both kinds for each request.
	for i, victim := range requests {
		kinds := []bool{false}
		if tier.IsLong() || i%3 == 0 {
			kinds = append(kinds, true)
		}

		// The quick tier samples every sixth request, and at least one.
		isSampled := i%6 == min(3, len(requests)-1)
		if !tier.IsFull() && !isSampled {
			continue
		}

		for _, isLasting := range kinds {
			s.s3.Delete("")
			for key, content := range objects {
				s.s3.Put(key, content)
			}

			dir := s.T.TempDir()
			s.breaker.reset(victim, f, isLasting)
			err := command(dir)
			if !slices.Contains(s.breaker.reset("", f, false), victim) {
				s.T.Errorf("the command hasn't sent %q, want the same requests in each run", victim)
			}

			if isLasting {
				s.s3.Delete("backups/writers/") // This stands for the five minutes after which a lock expires.
			}
			if err != nil {
				s.wantCause(err, f, victim)
				s.Must(command(dir))
			}
			if check != nil {
				s.Must(check(dir))
			}
			s.Must(os.RemoveAll(dir))
		}
	}
}

func (s *backupSite) wantCause(err error, f fault, victim string) {
	if !regexp.MustCompile(f.cause).MatchString(err.Error()) || blame.MatchString(err.Error()) {
		s.T.Errorf("the error after %s for %q is %q, want it to name only that cause", f.name, victim, err)
	}
}
