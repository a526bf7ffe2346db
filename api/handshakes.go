package api

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"pier/api/apierr"
	"pier/api/certs"
	"pier/internal/cache"
	"pier/internal/outcome"
)

// maxHandshakeClients is how many client addresses a handshakeWatch remembers.
const maxHandshakeClients = 1000

// handshakeWatch notices when a certificate shuts clients out. No check can tell that in advance, because a node knows
// neither which CAs its clients trust nor which names they use.
//
// A certificate is proven once the node has served a push or a pull with it. Until then, every refusal counts toward an
// outage. Afterwards, a refusal is the client's mistake, unless the same address has accepted an earlier certificate.
// Of several certificates, only one has to be proven, or a stranger could ask for a name that nobody else uses.
type handshakeWatch struct {
	outcomes *outcome.Tracker
	clients  cache.LRU[string, handshakeHistory]

	proof       atomic.Pointer[certificateOffer] // the latest handshake that has led to a push or a pull
	hasRefusals atomic.Bool                      // whether a client has refused an unproven certificate since then
}

type handshakeHistory struct {
	accepted   *tls.Certificate // the last certificate that the client has accepted
	wasShutOut bool
}

// chooseCertificate is the type of tls.Config.GetCertificate.
type chooseCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error)

// certificateOffer is the certificate that the node has sent in one handshake.
type certificateOffer struct {
	certificate *tls.Certificate
	serverName  string
	choose      chooseCertificate
}

// currentOffer returns what a new handshake for a name would get, or nil if it would fail.
func currentOffer(choose chooseCertificate, serverName string) *certificateOffer {
	certificate, err := choose(&tls.ClientHelloInfo{ServerName: serverName})
	if err != nil || certificate == nil {
		return nil
	}
	return &certificateOffer{certificate: certificate, serverName: serverName, choose: choose}
}

// isCurrent reports whether a new handshake for the same name would get the same certificate.
func (o *certificateOffer) isCurrent() bool {
	current := currentOffer(o.choose, o.serverName)
	return current != nil && isSameChain(current.certificate, o.certificate)
}

func isSameChain(a, b *tls.Certificate) bool {
	return slices.EqualFunc(a.Certificate, b.Certificate, bytes.Equal)
}

func newHandshakeWatch(outcomes *outcome.Tracker) *handshakeWatch {
	return &handshakeWatch{outcomes: outcomes, clients: cache.New[string, handshakeHistory](maxHandshakeClients)}
}

// attach makes a server of a limitedListener report the results of its TLS handshakes.
func (w *handshakeWatch) attach(server *http.Server) {
	choose := server.TLSConfig.GetCertificate
	server.TLSConfig = notingOffers(endingSessionsWithCertificate(server.TLSConfig))

	server.ConnState = func(c net.Conn, state http.ConnState) {
		connectionChanged(c, state)

		conn := connectionOf(c)
		if state == http.StateNew || conn.hasShakenHands.Swap(true) {
			return
		}

		// The handshake is over by now, so Handshake only repeats its result.
		secured := c.(*tls.Conn)
		err := secured.Handshake()

		offer := conn.offered.Load()
		if session := secured.ConnectionState(); session.DidResume {
			offer = currentOffer(choose, session.ServerName)
		}

		switch {
		case offer == nil:
		case isAlert(err):
			w.recordRefusal(conn.source, offer.certificate, err)
		case err == nil:
			conn.accepted.Store(offer)
			w.recordAcceptance(conn.source, offer.certificate)
		}
	}
}

// endingSessionsWithCertificate returns a copy of config that resumes a TLS session only until the certificate is
// replaced. A resumed session skips the certificate, and a proxy resumes almost all of its sessions. With this rule,
// they still show that their client has accepted the current one.
func endingSessionsWithCertificate(config *tls.Config) *tls.Config {
	fingerprint := func(session tls.ConnectionState) []byte {
		hash := sha256.New()
		if offer := currentOffer(config.GetCertificate, session.ServerName); offer != nil {
			hash.Write(slices.Concat(offer.certificate.Certificate...))
		}
		return hash.Sum(nil)
	}

	ending := config.Clone()
	ending.WrapSession = func(session tls.ConnectionState, state *tls.SessionState) ([]byte, error) {
		state.Extra = [][]byte{fingerprint(session)}
		return config.EncryptTicket(session, state)
	}
	ending.UnwrapSession = func(ticket []byte, session tls.ConnectionState) (*tls.SessionState, error) {
		state, err := config.DecryptTicket(ticket, session)
		if state == nil || !slices.EqualFunc(state.Extra, [][]byte{fingerprint(session)}, bytes.Equal) {
			return nil, err
		}
		return state, nil
	}
	return ending
}

// notingOffers returns a copy of config that tells each connection which certificate it has been offered.
func notingOffers(config *tls.Config) *tls.Config {
	noting := config.Clone()
	noting.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		certificate, err := config.GetCertificate(hello)
		if certificate != nil {
			offer := certificateOffer{certificate: certificate, serverName: hello.ServerName, choose: config.GetCertificate}
			connectionOf(hello.Conn).offered.Store(&offer)
		}
		return certificate, err
	}

	// With client certificates, each handshake has a configuration of its own.
	if config.GetConfigForClient != nil {
		noting.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			forClient, err := config.GetConfigForClient(hello)
			if forClient == nil {
				return nil, err
			}
			return notingOffers(forClient), err
		}
	}

	return noting
}

func (w *handshakeWatch) isProven() bool {
	proof := w.proof.Load()
	return proof != nil && proof.isCurrent()
}

func (w *handshakeWatch) recordRefusal(source string, offered *tls.Certificate, err error) {
	history, isKnown := w.clients.Get(source)
	isShutOut := isKnown && !isSameChain(history.accepted, offered)
	isProven := w.isProven()
	if isProven && !isShutOut {
		return
	}

	refusal := source + " refuses the certificate"
	if isShutOut {
		history.wasShutOut = true
		w.clients.Add(source, history)
		refusal = source + " accepted the previous certificate, but refuses the new one"
	}

	advice := "check its issuer, its chain and its names (" + describeNames(offered) + ")"
	if isProven {
		err = fmt.Errorf("%s; %s: %w", refusal, advice, err)
	} else {
		err = fmt.Errorf("%s, and %w; %s: %w", refusal, outcome.ErrUnprovenCertificate, advice, err)
		w.hasRefusals.Store(true)
	}

	w.outcomes.Request(outcome.Handshakes, outcome.Subject{}, err)
}

func describeNames(certificate *tls.Certificate) string {
	names := certs.Names(certificate.Leaf)
	if len(names) == 0 {
		return "none"
	}
	return apierr.OneLine(strings.Join(names, ", "))
}

func (w *handshakeWatch) recordAcceptance(source string, offered *tls.Certificate) {
	history, _ := w.clients.Get(source)
	history.accepted = offered
	w.clients.Add(source, history)

	// Health probes often accept any certificate, so only the clients that were shut out can show a recovery. Even they
	// can't end an outage, because a proxy's probes have the same address as its clients.
	if history.wasShutOut && w.isProven() {
		w.outcomes.Request(outcome.Handshakes, outcome.Subject{}, nil)
	}
}

// recordServed is called after a successful request of a push or a pull. That request proves nothing if it has come
// through another node or the control socket, or over a connection that has outlived its certificate.
func (w *handshakeWatch) recordServed(r *http.Request) {
	conn, ok := r.Context().Value(connectionKey{}).(*connection)
	if !ok {
		return
	}

	offer := conn.accepted.Swap(nil)
	if offer == nil || !offer.isCurrent() {
		return
	}

	w.proof.Store(offer)
	if w.hasRefusals.Swap(false) {
		w.outcomes.Forget(outcome.Handshakes)
	}
}

// isAlert reports whether a handshake has ended with a TLS alert, rather than with a client that hung up. OpenSSL
// doesn't encrypt its alert, which crypto/tls then reports as a local error.
func isAlert(err error) bool {
	failure, ok := errors.AsType[*net.OpError](err)
	return ok && (failure.Op == "remote error" || failure.Op == "local error")
}
