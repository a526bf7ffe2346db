package doctor

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"time"

	"pier/api/client"
)

// checkChains checks the CA certificates that the node sends to the clients that ask for the given names.
func (d *Doctor) checkChains(names []string) client.Finding {
	if d.Certs.UsesCA() {
		return client.Finding{}
	}

	var worst client.Finding
	for _, name := range names {
		served, err := d.Certs.Server.TLS().GetCertificate(&tls.ClientHelloInfo{ServerName: name})
		if err != nil || served == nil || served.Leaf == nil {
			continue
		}

		c := chain{leaf: served.Leaf, now: d.Now(), fromACME: d.Certs.ACME() != nil}
		if finding := c.check(served.Certificate[1:]); worst.Check == "" || finding.Critical {
			worst = finding
		}
	}

	return worst
}

// chain checks the issuers of a server certificate. A node can't know which roots its clients trust, so an unknown root
// is no fault, and a fault that some clients may not notice isn't critical.
type chain struct {
	leaf     *x509.Certificate
	now      time.Time
	fromACME bool
	roots    *x509.CertPool // nil selects the system's CAs
}

// check examines the DER certificates that are sent after the leaf. It returns the zero Finding if they are in order.
func (c chain) check(sent [][]byte) client.Finding {
	cas, err := x509.ParseCertificates(bytes.Join(sent, nil))
	if err != nil {
		return client.Critical(client.CertificateCheck,
			client.Textf("the certificate's chain is malformed: %s", err), c.remedy())
	}

	finding := c.checkSent(cas)
	if finding.Check == "" {
		return finding
	}

	// Clients stop at the first CA that they trust, and ignore the rest, such as an expired cross-signed root.
	for _, path := range c.trustedPaths(c.leaf, cas, c.now) {
		finding = c.checkDates(path[1:])
		if finding.Check == "" {
			break
		}
	}

	return finding
}

// checkSent checks the chain as far as cas reach.
func (c chain) checkSent(cas []*x509.Certificate) client.Finding {
	issuers := c.issuersIn(cas)
	if len(issuers) > 0 || isSelfIssued(c.leaf) || c.fromACME {
		return c.checkDates(issuers)
	}

	const remedy = "append the certificates of that CA and its issuers to the tls-cert file, even if the CA is a root"
	message := client.Textf("the certificate's chain lacks its issuer %s; clients fail unless they trust that CA directly",
		c.leaf.Issuer)

	// A lone certificate may come straight from a private root, but another CA's chain is always a mistake.
	if len(cas) == 0 {
		return client.Warning(client.CertificateCheck, message, remedy)
	}
	return client.Problem(client.CertificateCheck, message, remedy)
}

// issuersIn returns the leaf's issuer, that CA's issuer, and so on. If a CA has several certificates, it chooses the
// valid one that lasts longest.
func (c chain) issuersIn(cas []*x509.Certificate) []*x509.Certificate {
	var issuers []*x509.Certificate

	for last := c.leaf; !isSelfIssued(last); {
		var best *x509.Certificate
		for _, ca := range cas {
			hasSigned := bytes.Equal(last.RawIssuer, ca.RawSubject) && last.CheckSignatureFrom(ca) == nil
			if hasSigned && !slices.Contains(issuers, ca) && c.isBetter(ca, best) {
				best = ca
			}
		}
		if best == nil {
			break
		}

		issuers = append(issuers, best)
		last = best
	}

	return issuers
}

func (c chain) isBetter(ca, other *x509.Certificate) bool {
	if other == nil || !isValidAt(other, c.now) {
		return true
	}
	return isValidAt(ca, c.now) && ca.NotAfter.After(other.NotAfter)
}

// checkDates checks the validity periods of issuers, which begin with the CA that has signed the leaf.
func (c chain) checkDates(issuers []*x509.Certificate) client.Finding {
	for i, ca := range issuers {
		if isValidAt(ca, c.now) {
			continue
		}

		validAt := ca.NotAfter
		message := client.Textf("the CA certificate %s in the chain expired at %s", ca.Subject, utc(validAt))
		if c.now.Before(ca.NotBefore) {
			validAt = ca.NotBefore
			message = client.Textf("the CA certificate %s in the chain is not valid before %s", ca.Subject, utc(validAt))
		}

		// Clients have their own copy of a root. Below an unknown CA, a higher certificate may be a cross-signed root.
		isIntermediate := !isSelfIssued(ca) && (i == 0 || len(c.trustedPaths(ca, issuers, validAt)) > 0)
		if isIntermediate {
			return client.Critical(client.CertificateCheck, message, c.remedy())
		}
		return client.Warning(client.CertificateCheck, message, c.remedy())
	}

	for _, ca := range issuers {
		if expiresSoon(ca, c.now) {
			return client.Warning(client.CertificateCheck,
				client.Textf("the CA certificate %s in the chain expires at %s", ca.Subject, utc(ca.NotAfter)), c.remedy())
		}
	}

	return client.Finding{}
}

// trustedPaths returns the chains from cert through cas to a trusted root that are valid at the given time.
func (c chain) trustedPaths(cert *x509.Certificate, cas []*x509.Certificate, at time.Time) [][]*x509.Certificate {
	intermediates := x509.NewCertPool()
	for _, ca := range cas {
		intermediates.AddCert(ca)
	}

	paths, _ := cert.Verify(x509.VerifyOptions{Roots: c.roots, Intermediates: intermediates, CurrentTime: at})
	return paths
}

func (c chain) remedy() client.Text {
	if c.fromACME {
		return client.Textf("get the current chain with `pier cluster acme renew`")
	}
	return client.Textf("put your CA's current chain into the tls-cert file, and remove the outdated certificates")
}

func isSelfIssued(cert *x509.Certificate) bool { return bytes.Equal(cert.RawIssuer, cert.RawSubject) }
