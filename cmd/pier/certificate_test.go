package main

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"os"

	"github.com/rogpeppe/go-internal/testscript"

	"pier/test/kit/testca"
)

// certificates creates a CA and certificates: `certificates CA NAME…` writes CA.crt, NAME.crt and NAME.key.
func certificates(ts *testscript.TestScript, _ bool, args []string) {
	var ca *testca.Pair
	for _, name := range args {
		pair := ca.Sign(&x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: ca == nil, BasicConstraintsValid: true})
		if ca == nil {
			ca = pair
		}
		ts.Check(os.WriteFile(ts.MkAbs(name+".crt"), []byte(pair.PEM()), 0o600))
		ts.Check(os.WriteFile(ts.MkAbs(name+".key"), []byte(pair.KeyPEM()), 0o600))
	}
}
