package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/acme"

	"pier/test/kit/bubble"
	"pier/test/kit/testca"
)

const (
	host      = "registry.example.org"
	other     = "other.example.org"
	directory = "https://acme.example/directory"
)

// memoryStore is a Store for one or more managers.
type memoryStore struct {
	mu   sync.Mutex
	next uint64
	docs map[string]document
	late map[string]document // These documents become visible only after a call to WaitLatest.
}

type document struct {
	body       []byte
	generation uint64
}

func newStore() *memoryStore {
	return &memoryStore{docs: map[string]document{}, late: map[string]document{}}
}

func (s *memoryStore) Get(name string) ([]byte, uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.docs[name].body, s.docs[name].generation, nil
}

func (s *memoryStore) WaitLatest(context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, doc := range s.late {
		s.docs[name] = doc
		delete(s.late, name)
	}
}

func (s *memoryStore) Put(_ context.Context, name string, body []byte, generation uint64) (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	latest, ok := s.late[name]
	if !ok {
		latest = s.docs[name]
	}
	if latest.generation != generation {
		return 0, ErrChanged
	}
	s.next++
	s.docs[name] = document{body, s.next}
	return s.next, nil
}

// write replaces a document; raw strings are written as they are.
func (s *memoryStore) write(t *testing.T, name string, v any) {
	t.Helper()
	body, ok := v.(string)
	if !ok {
		text, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		body = string(text)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next++
	s.docs[name] = document{[]byte(body), s.next}
}

// hide simulates a lagging node: Get returns the older document before, instead of the latest version, until WaitLatest
// is called.
func (s *memoryStore) hide(name string, before document) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.late[name], s.docs[name] = s.docs[name], before
}

func newManager(t *testing.T, store Store, node string) *Manager {
	t.Helper()
	m, err := New(Config{
		Names: []string{host, other}, Directory: directory, Node: func() string { return node },
		Gone: func(string) bool { return false }, Store: store, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// selfSigned makes a record with a certificate that is valid from now on.
func selfSigned(t *testing.T, name string, lifetime time.Duration) *record {
	t.Helper()
	now := time.Now()
	pair := (*testca.Pair)(nil).Sign(&x509.Certificate{
		DNSNames: []string{name}, NotBefore: now, NotAfter: now.Add(lifetime),
	})
	key, err := x509.MarshalECPrivateKey(pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	return newRecord([][]byte{pair.Raw}, key)
}

// claimOrder tries to reserve the certificate order for the manager's node. It returns the order attempt, or nil if
// the node may not order a certificate now.
func claimOrder(t *testing.T, m *Manager) *attempt {
	t.Helper()
	a, err := m.claim(t.Context(), host)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestOneNodeOrdersAtATime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := newStore()
		a, b := newManager(t, store, "a"), newManager(t, store, "b")

		first := claimOrder(t, a)
		if first == nil {
			t.Fatal("node a couldn't claim an order that no node holds")
		}
		if claimOrder(t, b) != nil {
			t.Error("node b claimed the order while node a holds it, want the claim refused")
		}
		if attempt, err := b.claim(t.Context(), other); attempt == nil || err != nil {
			t.Errorf("node b couldn't claim an order for another name (error: %v)", err)
		}

		if claimOrder(t, newManager(t, store, "a")) == nil {
			t.Error("node a couldn't resume its order after a restart, want it to claim the order again")
		}

		store.write(t, a.recordName(host), record{Node: "a", Lease: time.Now().Add(-time.Second)})
		if claimOrder(t, b) == nil {
			t.Error("node b couldn't take over the order after the lease expired")
		}
		if err := first.save(t.Context()); !errors.Is(err, ErrChanged) {
			t.Errorf("saving node a's order after node b took over = %v, want ErrChanged", err)
		}

		store.write(t, a.recordName(host), record{Node: "a", Lease: time.Now().Add(time.Minute)})
		b.cfg.Gone = func(node string) bool { return node == "a" }
		if claimOrder(t, b) == nil {
			t.Error("node b couldn't take over the order of a node that is gone")
		}
	})
}

// A node that doesn't have the latest record yet must not order what another node has just ordered.
func TestNodeWithOutdatedRecordDoesNotOrder(t *testing.T) {
	store := newStore()
	m := newManager(t, store, "a")
	store.write(t, m.recordName(host), selfSigned(t, host, time.Hour))
	store.hide(m.recordName(host), document{})
	if claimOrder(t, m) != nil {
		t.Error("the node claimed an order although its record was outdated")
	}
	store.WaitLatest(t.Context())
	if claimOrder(t, m) != nil {
		t.Error("the node claimed an order although a valid certificate exists")
	}
}

func TestFailedOrderMakesAllNodesBackOff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for n, want := range map[int]time.Duration{
			1: time.Minute, 2: 4 * time.Minute, 3: 16 * time.Minute, 4: time.Hour, 5: time.Hour, 1000: time.Hour,
		} {
			if got := retryDelay(n); got != want {
				t.Errorf("retryDelay(%d) = %v, want %v", n, got, want)
			}
		}

		store := newStore()
		a, b := newManager(t, store, "a"), newManager(t, store, "b")
		time.Sleep(time.Second)
		attempt := claimOrder(t, a)
		attempt.record.fail(&acme.Error{
			StatusCode: 429, ProblemType: "urn:ietf:params:acme:error:rateLimited", Detail: "too\nmany",
			Header: http.Header{"Retry-After": {"7200"}},
		})
		if err := attempt.saveResult(t.Context()); err != nil {
			t.Fatal(err)
		}

		r := b.load(host).record
		if r.Failures != 1 || time.Until(r.RetryAt) < 119*time.Minute || strings.Contains(r.Error, "\n") {
			t.Errorf("the record after a rate limit: %+v, want 1 failure, a retry in 2 hours and a one-line error", r)
		}
		for _, m := range []*Manager{a, b} {
			if claimOrder(t, m) != nil {
				t.Error("a node claimed a new order right after the rate limit, want it to back off")
			}
			if fault := fmt.Sprint(m.Fault()); !strings.Contains(fault, "node a could not get a new certificate: 429") {
				t.Errorf("Fault after a rate limit = %s, want it to report node a's 429", fault)
			}
		}

		// A node that starts after the failed order may order at once, because it may have corrected settings.
		time.Sleep(time.Second)
		late := newManager(t, store, "c")
		time.Sleep(time.Second)
		if attempt = claimOrder(t, late); attempt == nil {
			t.Fatal("a node that started after the failure couldn't claim an order")
		}

		attempt.record.fail(errors.New("again"))
		if err := attempt.saveResult(t.Context()); err != nil {
			t.Fatal(err)
		}
		if claimOrder(t, late) != nil || late.load(host).record.Failures != 2 {
			t.Error("after its own failed order, the node claimed again or miscounted; want no claim and 2 failures")
		}

		// A node whose clock was wrong doesn't keep the others from ordering.
		r = late.load(host).record
		r.Failed, r.RetryAt = r.Failed.AddDate(1, 0, 0), r.RetryAt.AddDate(1, 0, 0)
		store.write(t, late.recordName(host), r)
		if claimOrder(t, a) == nil {
			t.Error("a failure dated next year blocks new orders, want it ignored")
		}
	})
}

// brokenStore is a Store whose next few writes fail. The refuse field says how many.
type brokenStore struct {
	*memoryStore
	refuse int
}

func (s *brokenStore) Put(ctx context.Context, name string, body []byte, generation uint64) (uint64, error) {
	if s.refuse > 0 {
		s.refuse--
		return 0, errors.New("no quorum")
	}
	return s.memoryStore.Put(ctx, name, body, generation)
}

// Without a quorum a node can't start an order, and doesn't lose the certificate of a finished one.
func TestQuorumLossBlocksOrdersButLosesNoCertificate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := &brokenStore{memoryStore: newStore(), refuse: 1}
		m := newManager(t, store, "a")
		m.order(t.Context(), host)
		if fault := m.Fault(); fault == nil || !strings.Contains(fault.Error(), "can't order a certificate: no quorum") {
			t.Errorf("Fault after an order without a quorum = %v, want it to report the missing quorum", fault)
		}
		attempt := claimOrder(t, m)
		attempt.record, store.refuse = *selfSigned(t, host, time.Hour), 1
		if err := attempt.saveResult(t.Context()); err != nil || m.load(host).certificate == nil {
			t.Errorf("after one failed write, saveResult = %v or no certificate is stored; want the certificate saved", err)
		}
	})
}

// A node that stops in the middle of an order releases it, and no failure is recorded.
func TestCancelledOrderIsReleased(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := newStore()
		a, b := newManager(t, store, "a"), newManager(t, store, "b")
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		a.order(ctx, host)
		if r := b.load(host).record; r.Node != "a" || r.Failures != 0 {
			t.Errorf("record after a cancelled order = %+v, want node a and no failures", r)
		}
		if claimOrder(t, b) == nil {
			t.Error("node b couldn't claim the order although node a's attempt was cancelled")
		}
	})
}

func TestRenewReplacesACertificateThatIsStillValid(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := newStore()
		a, b := newManager(t, store, "a"), newManager(t, store, "b")
		old := selfSigned(t, host, time.Hour)
		old.fail(errors.New("no way"))
		store.write(t, a.recordName(host), old)

		if _, err := a.Renew(t.Context(), []string{"evil.example.org"}); !errors.Is(err, ErrUnknownName) {
			t.Errorf("Renew of an unknown name: %v, want ErrUnknownName", err)
		}
		if claimOrder(t, b) != nil {
			t.Fatal("a node ordered a fresh certificate again although no renewal was requested")
		}

		renew := func() {
			t.Helper()
			if err := a.requestRenewal(t.Context(), host); err != nil {
				t.Fatal(err)
			}
		}

		renew()
		attempt := claimOrder(t, b)
		if attempt == nil {
			t.Fatal("the requested renewal couldn't be claimed, want it to start despite the earlier failure")
		}

		renew() // Another renewal request must not disturb the running order.
		attempt.record.fail(errors.New("no, really"))
		if err := attempt.saveResult(t.Context()); err != nil {
			t.Fatal(err)
		}

		_, err := a.waitRenewed(t.Context(), host)
		if !errors.Is(err, ErrNotIssued) || !strings.Contains(err.Error(), "node b: no, really") {
			t.Errorf("waitRenewed after a failed order: %v, want ErrNotIssued with node b's error", err)
		}
		if fault := a.Fault(); fault == nil || !strings.Contains(fault.Error(), "the certificate expires on") {
			t.Errorf("Fault after a failed renewal = %v, want it to give the expiry date", fault)
		}
		if !b.load(host).due(time.Now()) {
			t.Error("the requested renewal is no longer due after a failed order, want it to stay due")
		}

		renew()
		if attempt = claimOrder(t, b); attempt == nil {
			t.Fatal("no order could be claimed after another renewal request, want the request to end the backoff")
		}
		attempt.record = *selfSigned(t, host, 2*time.Hour)
		if err := attempt.saveResult(t.Context()); err != nil {
			t.Fatal(err)
		}

		expiry, err := a.waitRenewed(t.Context(), host)
		if err != nil || time.Until(expiry) < 90*time.Minute || a.load(host).due(time.Now()) {
			t.Errorf("the renewed certificate expires at %v (error: %v), want it valid for 2 hours and not due for renewal",
				expiry, err)
		}
	})
}

// A renewal without names also replaces certificates that only other nodes have, and those that are being ordered.
func TestRenewWithoutNamesRenewsAllCertificates(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := newStore()
		a, b := newManager(t, store, "a"), newManager(t, store, "b")
		a.cfg.Names = []string{host}
		if _, err := a.accountKey(t.Context()); err != nil {
			t.Fatal(err)
		}
		store.write(t, a.recordName(other), selfSigned(t, other, time.Hour))
		before := claimOrder(t, a)

		ctx, cancel := context.WithCancel(t.Context())
		cancel() // A cancelled context keeps Renew from waiting for the orders.
		if _, err := a.Renew(ctx, nil); !errors.Is(err, context.Canceled) {
			t.Fatalf("cancelled Renew = %v, want context.Canceled", err)
		}

		for _, name := range []string{host, other} {
			if attempt, err := b.claim(t.Context(), name); attempt == nil || err != nil {
				t.Errorf("no order for %s could be claimed (error: %v) although all certificates were to be renewed", name, err)
			}
		}
		if err := before.save(t.Context()); !errors.Is(err, ErrChanged) {
			t.Errorf("saving an order of the old account = %v, want ErrChanged", err)
		}
	})
}

func TestCertificatesNearExpiryAreDetected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		now := time.Now()
		for _, c := range []struct {
			lifetime, age time.Duration
			want          bool
		}{
			{90 * day, 59 * day, false}, {90 * day, 61 * day, true},
			{6 * time.Hour, 3 * time.Hour, false}, {6 * time.Hour, 5 * time.Hour, true}, {time.Hour, 2 * time.Hour, true},
			{365 * day, 334 * day, false}, {365 * day, 336 * day, true},
		} {
			leaf := &x509.Certificate{NotBefore: now.Add(-c.age), NotAfter: now.Add(c.lifetime - c.age)}
			if got := expiresSoon(leaf, now); got != c.want {
				t.Errorf("expiresSoon at the age %v with a lifetime of %v = %v, want %v", c.age, c.lifetime, got, c.want)
			}
		}
	})
}

// A node answers ACME challenges that another node started, even if the challenge hasn't been replicated to it yet.
func TestNodeAnswersChallengesStartedByOtherNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := newStore()
		m := newManager(t, store, "a")
		key, err := newManager(t, store, "b").accountKey(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		want := func(token string) string {
			answer, err := (&acme.Client{Key: key}).HTTP01ChallengeResponse(token)
			if err != nil {
				t.Fatal(err)
			}
			return answer
		}

		get := func(path, host string) (int, string) {
			r := httptest.NewRequest(http.MethodGet, path, nil)
			r.Host = host
			w := httptest.NewRecorder()
			m.ServeHTTP(w, r)
			return w.Code, w.Body.String()
		}

		name := m.recordName(host)
		store.write(t, name, record{Node: "b", Token: "old"})
		old := store.docs[name]
		if code, body := get(challengePath+"old", host); code != http.StatusOK || body != want("old") {
			t.Errorf("response to a known challenge: %d %s, want 200 with the key authorization", code, body)
		}

		store.write(t, name, record{Node: "b", Token: "new"})
		store.hide(name, old)
		if code, body := get(challengePath+"new", "REGISTRY.example.org:80"); code != http.StatusOK || body != want("new") {
			t.Errorf("response to a new challenge: %d %s, want 200 with the key authorization", code, body)
		}

		for _, c := range [][2]string{
			{"other", host}, {"", host}, {"../new", host}, {strings.Repeat("x", 300), host},
			{"new", "evil.example.org"}, {"new", other}, {"", other},
		} {
			if code, body := get(challengePath+c[0], c[1]); code != http.StatusNotFound {
				t.Errorf("response to the unknown token and host %q = %d %s, want 404", c, code, body)
			}
		}

		store.hide(name, old)
		hello := &tls.ClientHelloInfo{ServerName: host, SupportedProtos: []string{acme.ALPNProto}}
		answer, err := m.TLS().GetCertificate(hello)
		if err != nil {
			t.Fatal(err)
		}

		expected, err := (&acme.Client{Key: key}).TLSALPN01ChallengeCert("new", host)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := acmeExtension(t, answer), acmeExtension(t, &expected); got != want {
			t.Errorf("the tls-alpn-01 answer is %x, want %x", got, want)
		}

		hello.ServerName = other
		if _, err := m.TLS().GetCertificate(hello); err == nil {
			t.Error("GetCertificate answered tls-alpn-01 for a name without a challenge, want an error")
		}
	})
}

// acmeExtension returns the part of a tls-alpn-01 certificate that the ACME server compares.
func acmeExtension(t *testing.T, certificate *tls.Certificate) string {
	t.Helper()
	leaf, err := x509.ParseCertificate(certificate.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	for _, extension := range leaf.Extensions {
		if extension.Id.String() == "1.3.6.1.5.5.7.1.31" {
			return string(extension.Value)
		}
	}
	t.Fatal("the certificate has no ACME extension")
	return ""
}

// If the stored certificate record is damaged, the node keeps serving its last good certificate. Errors must not quote
// the record, which contains the private key.
func TestDamagedRecordKeepsTheLastGoodCertificateInUse(t *testing.T) {
	store := newStore()
	m := newManager(t, store, "a")
	good := selfSigned(t, host, time.Hour)
	store.write(t, m.recordName(host), good)

	hello := &tls.ClientHelloInfo{ServerName: host}
	before, err := m.TLS().GetCertificate(hello)
	if err != nil || before == m.placeholder {
		t.Fatalf("GetCertificate didn't return the stored certificate (error: %v)", err)
	}

	for i, bad := range []any{
		"secret", map[string]any{"chain": 1, "key": good.Key}, record{Chain: "secret", Key: good.Key},
		selfSigned(t, "evil.example.org", time.Hour),
		record{Chain: selfSigned(t, host, time.Hour).Chain, Key: good.Key},
	} {
		store.write(t, m.recordName(host), bad)
		if after, err := m.TLS().GetCertificate(hello); err != nil || after != before {
			t.Errorf("damaged record %d: GetCertificate changed its result (error: %v), want the last good one", i, err)
		}

		fault := fmt.Sprint(m.Fault())
		if !strings.Contains(fault, "state") {
			t.Errorf("damaged record %d: Fault = %s, want it to mention the state", i, fault)
		}
		if strings.Contains(fault, "secret") || strings.Contains(fault, "PRIVATE") {
			t.Errorf("damaged record %d: the reported fault is %q, want it not to quote the record", i, fault)
		}

		if claimOrder(t, m) != nil {
			t.Errorf("damaged record %d: the node ordered a certificate although the last good one is in use", i)
		}
	}

	store.write(t, "account"+m.suffix, "secret")
	if _, err := m.accountKey(t.Context()); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("accountKey with a damaged record = %v, want an error that doesn't quote the record", err)
	}
}

func TestNodesShareOneAccount(t *testing.T) {
	store := newStore()
	m := newManager(t, store, "a")
	first, err := m.accountKey(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, latest := range []bool{true, false} {
		if !latest {
			store.hide("account"+m.suffix, document{})
		}
		again, err := newManager(t, store, "b").accountKey(t.Context())
		if err != nil || !again.Public().(*ecdsa.PublicKey).Equal(first.Public()) {
			t.Errorf("node b (up to date: %v) didn't get node a's account key (error: %v)", latest, err)
		}
	}
}

func TestACMEServersUseSeparateDocuments(t *testing.T) {
	m := newManager(t, newStore(), "a")
	m.cfg.Directory += "2"
	second, err := New(m.cfg)
	if err != nil {
		t.Fatal(err)
	}
	if m.suffix == second.suffix {
		t.Error("the managers for two ACME servers use the same document suffix, want different ones")
	}
	if name := m.recordName(strings.Repeat("a", 200)); len(name) > 255 {
		t.Errorf("the name of a record has %d bytes, want at most 255", len(name))
	}
}

func TestIsHostnameAcceptsOnlyValidNames(t *testing.T) {
	for name, want := range map[string]bool{
		"registry.example.org": true, "registry": true, "xn--bcher-kva.example": true, "a-b.c": true,
		strings.Repeat("a", 63): true, strings.Repeat("a", 64): false, strings.Repeat("a.", 150) + "b": false,
		"": false, ".a": false, "a.": false, "a..b": false, "-a.b": false, "a-.b": false, "a_b": false, "a b": false,
		"a\n":           false,
		"*.example.org": false, "Registry.lan": false, "büro.example": false, "192.0.2.1": false, "2001:db8::1": false,
	} {
		if IsHostname(name) != want {
			t.Errorf("IsHostname(%q) = %v, want %v", name, !want, want)
		}
	}
}
