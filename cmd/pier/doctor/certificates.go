package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
	"time"

	"pier/api/client"
)

// certificateWarning is how far in advance the checks warn that a certificate will expire.
const certificateWarning = 14 * 24 * time.Hour

// checkCertificate checks that the node has a TLS certificate for each of its host names, and that none expires soon.
// The check includes the certificates' chains.
func (d *Doctor) checkCertificate() client.Finding {
	const check = client.CertificateCheck

	server := d.Certs.Server
	if server == nil {
		return client.Finding{}
	}

	names := d.Config.Access.Hostnames
	if len(names) == 0 {
		names = []string{""} // The empty name selects the default certificate.
	}

	now := d.Now()
	ofChains := d.checkChains(names)
	if ofChains.Critical {
		return ofChains
	}

	if err := server.Fault(); err != nil {
		finding := client.Problem(check, err.Error(),
			"replace the files with a valid certificate and its key; "+
				"with ACME, see the log, and let the server reach this node on port 443")

		// After a failed renewal, clients still accept the previous certificate until it expires.
		finding.Critical = slices.ContainsFunc(names, func(name string) bool {
			leaf := certificateFor(server.TLS(), name)
			return leaf == nil || !isValidAt(leaf, now)
		})
		return finding
	}

	for _, name := range names {
		leaf := certificateFor(server.TLS(), name)
		if leaf == nil {
			return client.Critical(check,
				client.Textf("there is no certificate for %s", name),
				"see the log for the reason")
		}

		if expiresSoon(leaf, now) && ofChains.Level != client.LevelProblem {
			return client.Warning(check,
				client.Textf("the certificate expires at %s", utc(leaf.NotAfter)),
				"renew it; no restart is needed")
		}
	}

	if ofChains.Check != "" {
		return ofChains
	}

	return client.Fine(check, "the certificate is valid")
}

func isValidAt(cert *x509.Certificate, now time.Time) bool {
	return !now.Before(cert.NotBefore) && !now.After(cert.NotAfter)
}

// expiresSoon reports whether it is time to warn of a certificate's expiry. It is normal for a short-lived certificate
// to expire soon, so only the last quarter of its lifetime counts.
func expiresSoon(cert *x509.Certificate, now time.Time) bool {
	lifetime := cert.NotAfter.Sub(cert.NotBefore)
	return cert.NotAfter.Sub(now) < min(certificateWarning, lifetime/4)
}

// certificateFor returns the certificate that clients get when they ask for name, or nil.
func certificateFor(cfg *tls.Config, name string) *x509.Certificate {
	c, err := cfg.GetCertificate(&tls.ClientHelloInfo{ServerName: name})
	if err != nil || c == nil {
		return nil
	}
	return c.Leaf
}

func utc(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// checkHostnames checks that the node's TLS certificate is valid for every name in --hostnames.
func (d *Doctor) checkHostnames() client.Finding {
	const check = client.HostnamesCheck

	if d.Certs.Server == nil || len(d.Config.Access.Hostnames) == 0 {
		return client.Finding{}
	}

	var missing []string
	for _, name := range d.Config.Access.Hostnames {
		leaf := certificateFor(d.Certs.Server.TLS(), name)
		if leaf == nil || leaf.VerifyHostname(name) != nil {
			missing = append(missing, name)
		}
	}

	if len(missing) == 0 {
		return client.Fine(check, "the certificate covers all names in --hostnames")
	}

	const remedy = "get a certificate for all names, or remove the name from --hostnames"
	message := client.Textf("the certificate does not cover %s", strings.Join(missing, ", "))
	if len(missing) == len(d.Config.Access.Hostnames) {
		return client.Critical(check, message, remedy)
	}

	return client.Warning(check, message, remedy)
}

// checkClientCAs checks that the --tls-client-ca file can be loaded, and that none of its CAs expires soon.
func (d *Doctor) checkClientCAs() client.Finding {
	const check = client.ClientCACheck

	clients := d.Certs.Clients
	if clients == nil {
		return client.Finding{}
	}
	if err := clients.Fault(); err != nil {
		return client.Problem(check,
			client.Textf("the previous CAs are still in use: %s", err),
			"put PEM-encoded CA certificates into the --tls-client-ca file; no restart is needed")
	}

	expiry := clients.Ends()
	if expiry.Sub(d.Now()) < certificateWarning {
		return client.Warning(check,
			client.Textf("a CA for client certificates expires at %s; the certificates that it signed expire then "+
				"too", utc(expiry)),
			"add the new CA to the --tls-client-ca file, and give the clients new certificates")
	}

	return client.Fine(check, "the CAs for client certificates are valid")
}
