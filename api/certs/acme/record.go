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

// ErrChanged means that another node changed a document since it was read.
var ErrChanged = errors.New("another node changed the document")

// Store keeps named documents in the replicated state. Every change gives a document another generation.
type Store interface {
	// Get returns a document as this node has it. Generation 0 means that it doesn't exist.
	Get(name string) (body []byte, generation uint64, err error)
	// Put replaces the given generation of a document, or creates the document if generation is 0. It returns the new
	// generation once this node has it. It returns ErrChanged if the document has another generation.
	Put(ctx context.Context, name string, body []byte, generation uint64) (uint64, error)
	// WaitLatest waits until this node has all changes that were made before the call. It gives up early without a
	// quorum.
	WaitLatest(ctx context.Context)
}

// record is the document of one host name.
type record struct {
	Chain     string `json:"chain,omitempty"`     // certificate chain, PEM
	Key       string `json:"key,omitempty"`       // its private key, PEM
	Challenge string `json:"challenge,omitempty"` // type of the challenge that succeeded
	Account   int    `json:"account,omitempty"`   // number of the account that ordered last

	Renew    bool      `json:"renew,omitempty"`    // an operator asked for a new certificate
	Node     string    `json:"node,omitempty"`     // node of the current or last order
	Lease    time.Time `json:"lease,omitzero"`     // until then no other node may order; zero: no current order
	Token    string    `json:"token,omitempty"`    // of the current challenge
	Failures int       `json:"failures,omitempty"` // in a row
	Failed   time.Time `json:"failed,omitzero"`    // time of the last failure
	RetryAt  time.Time `json:"retryAt,omitzero"`   // earliest time of the next order
	Error    string    `json:"error,omitempty"`    // of the last failure
}

// newRecord encodes a certificate chain and its private key.
func newRecord(chain [][]byte, key []byte) *record {
	r := &record{Key: string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key}))}
	for _, der := range chain {
		r.Chain += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	return r
}

// renewal returns the record with a request for a new certificate. It has no order and no failures.
func (r record) renewal() record {
	return record{Chain: r.Chain, Key: r.Key, Challenge: r.Challenge, Account: r.Account, Renew: true}
}

// certificate decodes the certificate and its key, and checks that they belong together and that the certificate is for
// host.
func (r record) certificate(host string) (*tls.Certificate, error) {
	out, err := tls.X509KeyPair([]byte(r.Chain), []byte(r.Key))
	if err != nil {
		return nil, err
	}
	return &out, out.Leaf.VerifyHostname(host)
}

func newKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }
