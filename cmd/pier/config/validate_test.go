package config

import (
	"os"
	"slices"
	"strings"
	"testing"

	"pier/api/certs"
)

// Invalid combinations of access settings are refused, and the error names the setting at fault.
func TestInvalidAccessSettingsAreRefusedByName(t *testing.T) {
	acme := Access{TLS: certs.ModeACME, Hostnames: []string{"registry.example"}, ACMEDirectory: LetsEncrypt,
		ACMEEmail: "ops@example.org", HTTPListen: ":80"}
	with := func(a Access, change func(a *Access)) Access {
		change(&a)
		return a
	}

	for name, x := range map[string]struct {
		access Access
		bad    string // the setting at fault, or "" if the combination is valid
	}{
		"nothing": {Access{}, ""},
		"auto":    {Access{TLS: "auto", TLSClientCA: "ca", HTTPListen: "127.0.0.1:80"}, ""},
		"files": {Access{TLSCert: "cert", TLSKey: "key", TLSClientCA: "ca", HTTPListen: ":80"},
			""},
		"acme": {acme, ""},
		"behind a proxy": {Access{PublicURL: "https://registry.lan",
			TrustedProxies: []string{"10.0.0.0/8", "2001:db8::/32"}}, ""},
		"by HTTP":               {Access{PublicURL: "http://registry.lan:5000/"}, ""},
		"a first user":          {Access{AdminUser: "root", AdminPasswordFile: "file"}, ""},
		"another TLS":           {Access{TLS: "on"}, "tls"},
		"two certificates":      {Access{TLS: "auto", TLSCert: "cert", TLSKey: "key"}, "tls"},
		"no key":                {Access{TLSCert: "cert"}, "tls-key"},
		"no certificate":        {Access{TLSKey: "key"}, "tls-key"},
		"client CAs alone":      {Access{TLSClientCA: "ca"}, "tls-client-ca"},
		"a proxy's address":     {Access{TrustedProxies: []string{"10.0.0.1"}}, "trusted-proxies"},
		"no URL":                {Access{PublicURL: "registry.lan"}, "public-url"},
		"a broken URL":          {Access{PublicURL: "https://[registry"}, "public-url"},
		"another scheme":        {Access{PublicURL: "ftp://registry.lan"}, "public-url"},
		"no host":               {Access{PublicURL: "https:///v2"}, "public-url"},
		"HTTP without HTTPS":    {Access{HTTPListen: ":80"}, "http-listen"},
		"HTTP nowhere":          {Access{TLS: "auto", HTTPListen: "80"}, "http-listen"},
		"no password":           {Access{AdminUser: "root"}, "admin-password-file"},
		"password without user": {Access{AdminPasswordFile: "file"}, "admin-password-file"},
		"acme, without a name":  {with(acme, func(a *Access) { a.Hostnames = nil }), "hostnames"},
		"acme, for an address": {with(acme, func(a *Access) { a.Hostnames = []string{"10.0.0.1"} }),
			"hostnames"},
		"acme, by HTTP": {with(acme,
			func(a *Access) { a.ACMEDirectory = "http://acme.example/directory" }), "acme-directory"},
		"acme, nowhere": {with(acme, func(a *Access) { a.ACMEDirectory = "https:///directory" }),
			"acme-directory"},
		"acme, a broken URL": {with(acme, func(a *Access) { a.ACMEDirectory = "https://[acme" }),
			"acme-directory"},
		"acme, with a password": {with(acme,
			func(a *Access) { a.ACMEDirectory = "https://me:secret@acme.example/directory" }), "acme-directory"},
		"acme, without e-mail": {with(acme, func(a *Access) { a.ACMEEmail = "" }), ""},
		"acme, no address":     {with(acme, func(a *Access) { a.ACMEEmail = "ops" }), "acme-email"},
		"acme, a whole name": {with(acme, func(a *Access) { a.ACMEEmail = "Ops <ops@example.org>" }),
			"acme-email"},
	} {
		var got []string
		for _, p := range x.access.problems() {
			got = append(got, p.setting)
		}

		want := []string{x.bad}
		if x.bad == "" {
			want = nil
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: refused settings = %q, want %q", name, got, want)
		}
	}

	if got := (Access{TrustedProxies: []string{"10.0.0.0/8", "bad", "192.0.2.0/24"}}).Proxies(); len(got) != 2 ||
		got[1].String() != "192.0.2.0/24" {
		t.Errorf("Proxies = %v, want the two valid networks", got)
	}

	if (Access{}).Secure() || !(Access{TLS: "auto"}).Secure() || !(Access{TLSCert: "cert"}).Secure() {
		t.Error("Secure must be true with tls or tls-cert, and false without them")
	}
}

// The HTTP port requires TLS, and ACME requires valid host names, an HTTPS directory and a valid email address.
func TestInvalidHTTPAndACMEFlagsAreRefused(t *testing.T) {
	for _, args := range [][]string{
		{"--http-listen", "127.0.0.1:0"}, {"--http-listen", "80", "--tls", "auto"}, {"--tls", "acme"},
		{"--tls", "acme", "--hostnames", "192.0.2.7"},
		{"--tls", "acme", "--hostnames", "*.lan"},
		{"--tls", "acme", "--hostnames", "a.example", "--acme-directory", "http://ca.lan"},
		{"--tls", "acme", "--hostnames", "a.example", "--acme-email", "me"},
	} {
		if cfg, err := loadConfig(t, "", nil, args...); err == nil {
			t.Errorf("the invalid flags %v were accepted as %+v, want an error", args, cfg.Access)
		}
	}
	if _, err := loadConfig(t, "", nil, "--tls", "acme", "--hostnames", "a.example,b", "--acme-email", "me@a.example",
		"--http-listen", ":80"); err != nil {
		t.Error(err)
	}
}

// The certificate of --tls auto covers the names in --hostnames and the machine's own names.
func TestCertificateCoversAllHostNames(t *testing.T) {
	cfg := Default()
	cfg.Access.Hostnames = []string{"registry.lan", "localhost"}
	own, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}

	for advertise, more := range map[string]string{"node.lan:7000": "node.lan", ":7000": "", "": ""} {
		cfg.ClusterAdvertise = advertise
		hosts := cfg.CertificateNames()
		for _, want := range []string{"registry.lan", "localhost", own, "127.0.0.1", more} {
			if slices.Contains(hosts, want) != (want != "") {
				t.Errorf("certificate names when advertising %q = %q, want %q included: %t", advertise, hosts, want, want != "")
			}
		}
		if !slices.IsSorted(hosts) || len(slices.Compact(slices.Clone(hosts))) != len(hosts) {
			t.Errorf("certificate names = %q, want them sorted and unique", hosts)
		}
	}
}

func TestMirrorPortBeyondLoopbackStartsClosed(t *testing.T) {
	for address, want := range map[string]bool{"": false, "127.0.0.1:5001": false, "0.0.0.0:5001": true} {
		c := Default()
		if c.MirrorListen = address; c.StartsClosed() != want {
			t.Errorf("StartsClosed with mirror-listen %q = %t, want %t", address, !want, want)
		}
	}
}

func TestMalformedZoneNamesAreRefused(t *testing.T) {
	for zone, valid := range map[string]bool{
		"": true, "a": true, "eu-west-1a": true, "DC_2.rack7": true, strings.Repeat("a", 63): true,
		"rack 1": false, "-a": false, "a,b": false, "a\n": false, strings.Repeat("a", 64): false,
	} {
		cfg := Default()
		cfg.Zone = zone
		if err := cfg.Validate(); (err == nil) != valid {
			t.Errorf("validating the zone %q = %v, want success: %t", zone, err, valid)
		}
	}
}

func TestCapacityAcceptsOnlyAutoZeroOrSizeWithUnit(t *testing.T) {
	for text, want := range map[string]Capacity{"auto": {}, "0": {0, true}, "2TiB": {2 << 40, true}} {
		got := Capacity{1, true}
		if err := got.UnmarshalText([]byte(text)); err != nil || got != want {
			t.Errorf("parsing the capacity %s = %+v, %v, want %+v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "-1", "500", "50%"} {
		if new(Capacity).UnmarshalText([]byte(text)) == nil {
			t.Errorf("the invalid capacity %q was accepted, want an error", text)
		}
	}
}
