package api

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"

	"pier/internal/cache"
	"pier/internal/outcome"
)

// maxHandshakeClients is how many client addresses a handshakeWatch remembers.
const maxHandshakeClients = 1000

// handshakeWatch notices when a new certificate shuts clients out. No check can tell that in advance, because a node
// doesn't know which CAs its clients trust. A refusal counts only if the same address has accepted an earlier
// certificate. Any other refusal is the client's mistake.
type handshakeWatch struct {
	outcomes *outcome.Tracker
	clients  cache.LRU[string, handshakeHistory]
}

type handshakeHistory struct {
	accepted   *tls.Certificate // the last certificate that the client has accepted
	wasShutOut bool
}

// watchHandshakes makes a server of a limitedListener report the results of its TLS handshakes.
func watchHandshakes(server *http.Server, outcomes *outcome.Tracker) {
	watch := handshakeWatch{outcomes: outcomes, clients: cache.New[string, handshakeHistory](maxHandshakeClients)}

	choose := server.TLSConfig.GetCertificate
	server.TLSConfig = server.TLSConfig.Clone()
	server.TLSConfig.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		certificate, err := choose(hello)
		connectionOf(hello.Conn).offered.Store(certificate)
		return certificate, err
	}

	server.ConnState = func(c net.Conn, state http.ConnState) {
		connectionChanged(c, state)

		// The handshake is over by now, so Handshake only repeats its result.
		conn := connectionOf(c)
		if offered := conn.offered.Swap(nil); offered != nil {
			watch.record(conn.source, offered, c.(*tls.Conn).Handshake())
		}
	}
}

func (w handshakeWatch) record(source string, offered *tls.Certificate, err error) {
	history, isKnown := w.clients.Get(source)

	switch {
	case err == nil:
		history.accepted = offered
	case isKnown && history.accepted != offered && isAlert(err):
		history.wasShutOut = true
		err = fmt.Errorf("%s accepted the previous certificate, but refuses the new one; check its issuer and its chain: %w",
			source, err)
	default:
		return
	}
	w.clients.Add(source, history)

	// Health probes often accept any certificate, so only the clients that were shut out can show a recovery.
	if history.wasShutOut {
		w.outcomes.Request(outcome.Handshakes, outcome.Subject{}, err)
	}
}

// isAlert reports whether a handshake has ended with a TLS alert, rather than with a client that hung up. OpenSSL
// doesn't encrypt its alert, which crypto/tls then reports as a local error.
func isAlert(err error) bool {
	failure, ok := errors.AsType[*net.OpError](err)
	return ok && (failure.Op == "remote error" || failure.Op == "local error")
}
