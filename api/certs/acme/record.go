package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"time"
)

// ErrChanged means that a write to the Store failed because another node changed the document after this node read it.
var ErrChanged = errors.New("another node changed the document")

// Store keeps the ACME account and the certificates in the replicated state, as named JSON documents. Each document has
// a generation, which is a version number that changes with every write.
type Store interface {
	// Get returns a document from this node's local state. Generation 0 means that the document doesn't exist.
	Get(name string) (body []byte, generation uint64, err error)
	// Put writes a document only if the stored generation matches the given one, and otherwise returns ErrChanged. Pass
	// generation 0 to create a document. Put returns the new generation once this node has applied the write.
	Put(ctx context.Context, name string, body []byte, generation uint64) (uint64, error)
	// WaitLatest waits until this node has applied all writes that completed before the call. It gives up if the
	// cluster has no quorum.
	WaitLatest(ctx context.Context)
}

// record is the stored document for one host name. It holds the current certificate and the progress of the next order.
type record struct {
	// Chain and Key are the certificate chain and its private key, in PEM format.
	Chain string `json:"chain,omitempty"`
	Key   string `json:"key,omitempty"`
	// Challenge is the challenge type with which the certificate was obtained.
	Challenge string `json:"challenge,omitempty"`
	// Account is the Number of the account that placed the most recent order.
	Account int `json:"account,omitempty"`

	// Renew is true if an administrator has asked for a new certificate.
	Renew bool `json:"renew,omitempty"`
	// Node is the node that claimed the current or most recent order.
	Node string `json:"node,omitempty"`
	// Lease is when Node's claim on the order expires. Until then, no other node may order the certificate. Lease is
	// zero if no order is in progress.
	Lease time.Time `json:"lease,omitzero"`
	// Token is the token of the pending challenge.
	Token string `json:"token,omitempty"`

	// Failures counts consecutive failed orders.
	Failures int `json:"failures,omitempty"`
	// Failed is when the last order failed.
	Failed time.Time `json:"failed,omitzero"`
	// RetryAt is the earliest time at which a node may order again.
	RetryAt time.Time `json:"retryAt,omitzero"`
	// Error says why the last order failed.
	Error string `json:"error,omitempty"`
}

// newRecord returns a record for a certificate chain and its private key, which are both given in DER format.
func newRecord(chain [][]byte, key []byte) *record {
	r := &record{Key: string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key}))}
	for _, der := range chain {
		r.Chain += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	return r
}

// renewal returns a copy of the record that is marked for renewal, with any claim and past failures cleared.
func (r record) renewal() record {
	return record{Chain: r.Chain, Key: r.Key, Challenge: r.Challenge, Account: r.Account, Renew: true}
}

// releaseClaim marks the order as no longer in progress.
func (r *record) releaseClaim() {
	r.Lease = time.Time{}
	r.Token = ""
}

// certificate decodes the stored certificate. It fails if the key doesn't match, or if the certificate isn't for host.
func (r record) certificate(host string) (*tls.Certificate, error) {
	cert, err := tls.X509KeyPair([]byte(r.Chain), []byte(r.Key))
	if err != nil {
		return nil, err
	}

	return &cert, cert.Leaf.VerifyHostname(host)
}

func newKey() (*ecdsa.PrivateKey, error) {
	return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
}
