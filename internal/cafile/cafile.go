// Package cafile parses the files in which operators name the CAs that Pier should trust. The standard library silently
// skips malformed blocks, which shows up much later as a certificate from an unknown authority. Start with AddTo.
// KeyPair explains a private key that can't be used.
package cafile

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// AddTo adds the PEM certificates in text to a pool. It fails if there is no certificate, or if any block is malformed.
// It ignores comments, and well-formed blocks of other types.
func AddTo(pool *x509.CertPool, text string) error {
	var blocks, certificates int
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		blocks++
		if block.Type != "CERTIFICATE" {
			continue
		}

		certificates++
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return fmt.Errorf("certificate %d is malformed (%w); replace or remove it", certificates, err)
		}
		pool.AddCert(cert)
	}

	if certificates == 0 {
		return errors.New("no PEM certificate was found")
	}
	if strings.Count(text, "-----BEGIN") != blocks || strings.Count(text, "-----END") != blocks {
		return errors.New("a PEM block is malformed or truncated; replace or remove it")
	}
	return nil
}

// Check returns the error that AddTo would return for text.
func Check(text string) error {
	return AddTo(x509.NewCertPool(), text)
}
