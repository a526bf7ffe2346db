package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"time"

	"pier/api/client"
)

// certificateWarning is how long before a certificate expires its check warns.
const certificateWarning = 14 * 24 * time.Hour

func (d *Doctor) checkCertificate() client.Finding {
	const check = "certificate"
	server := d.Certs.Server
	if server == nil {
		return client.Finding{}
	}
	if err := server.Fault(); err != nil {
		return client.Problem(check, err.Error(),
			"replace the files with a valid certificate and its key, or see the log for errors of the ACME server")
	}
	names := d.Config.Access.Hostnames
	if len(names) == 0 {
		names = []string{""}
	}
	now := d.Now()
	for _, name := range names {
		leaf := certificateFor(server.TLS(), name)
		if leaf == nil {
			return client.Problem(check,
				client.Textf("there is no certificate for %s", name),
				"see the log for the reason")
		}
		// Short-lived certificates are renewed later than certificateWarning, so they need a shorter limit.
		if left := leaf.NotAfter.Sub(now); left < min(certificateWarning, leaf.NotAfter.Sub(leaf.NotBefore)/4) {
			return client.Warning(check,
				client.Textf("the certificate expires at %s", utc(leaf.NotAfter)),
				"renew it; no restart is needed")
		}
	}
	return client.Fine(check, "the certificate is valid")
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

func (d *Doctor) checkHostnames() client.Finding {
	const check = "hostnames"
	if d.Certs.Server == nil || len(d.Config.Access.Hostnames) == 0 {
		return client.Finding{}
	}
	var missing []string
	for _, name := range d.Config.Access.Hostnames {
		if leaf := certificateFor(d.Certs.Server.TLS(), name); leaf == nil || leaf.VerifyHostname(name) != nil {
			missing = append(missing, name)
		}
	}
	if missing != nil {
		return client.Warning(check,
			client.Textf("the certificate does not cover %s", strings.Join(missing, ", ")),
			"get a certificate for all names, or remove the name from the setting hostnames")
	}
	return client.Fine(check, "the certificate covers all names of the setting hostnames")
}

func (d *Doctor) checkClientCAs() client.Finding {
	const check = "client-ca"
	clients := d.Certs.Clients
	if clients == nil {
		return client.Finding{}
	}
	if err := clients.Fault(); err != nil {
		return client.Problem(check,
			client.Textf("the previous CAs are still in use: %s", err),
			"put CA certificates in PEM into the file of tls-client-ca; no restart is needed")
	}
	if end := clients.Ends(); end.Sub(d.Now()) < certificateWarning {
		return client.Warning(check,
			client.Textf("a CA for client certificates expires at %s; the certificates that it signed expire then "+
				"too", utc(end)),
			"add the next CA to the file of tls-client-ca, and give the clients new certificates")
	}
	return client.Fine(check, "the CAs for client certificates are valid")
}
