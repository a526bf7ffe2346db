package sso

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	ber "github.com/go-asn1-ber/asn1-ber"
	"github.com/go-ldap/ldap/v3"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// minimalLDAP returns minimal valid LDAP settings.
func minimalLDAP() client.LDAP {
	return client.LDAP{URLs: []string{"ldaps://ldap.example.org"}, Base: "ou=people,dc=example,dc=org"}
}

func TestInvalidProviderSettingsAreRejected(t *testing.T) {
	for name, x := range map[string]struct {
		change func(l *client.LDAP)
		fault  string
	}{
		"the least":   {func(*client.LDAP) {}, ""},
		"with a port": {func(l *client.LDAP) { l.URLs = []string{"ldap://[::1]:1389", "ldaps://x/"} }, ""},
		"no server":   {func(l *client.LDAP) { l.URLs = nil }, "URLs"},
		"nine servers": {func(l *client.LDAP) {
			l.URLs = strings.Split(strings.Repeat("ldaps://x ", 9)+"ldaps://x", " ")
		}, "URLs"},
		"another scheme":    {func(l *client.LDAP) { l.URLs = []string{"https://x"} }, "ldaps://HOST"},
		"a socket":          {func(l *client.LDAP) { l.URLs = []string{"ldapi:///"} }, "ldaps://HOST"},
		"a password in it":  {func(l *client.LDAP) { l.URLs = []string{"ldaps://u:p@x"} }, "credentials"},
		"a base in it":      {func(l *client.LDAP) { l.URLs = []string{"ldaps://x/dc=example"} }, "ldaps://HOST"},
		"no base":           {func(l *client.LDAP) { l.Base = "" }, "the user base DN"},
		"a base that isn't": {func(l *client.LDAP) { l.Base = "people" }, "the user base DN"},
		"no CA":             {func(l *client.LDAP) { l.CA = "x" }, "no PEM certificate"},
		"no bind password":  {func(l *client.LDAP) { l.BindDN = "cn=x" }, "or neither"},
		"no bind DN":        {func(l *client.LDAP) { l.BindPassword = "x" }, "or neither"},
		"a filter":          {func(l *client.LDAP) { l.Filter = "(&(uid={user})(!(x=1)))" }, ""},
		"another name": {func(l *client.LDAP) {
			l.Filter, l.NameAttribute = "(sAMAccountName={user})", "samaccountname"
		}, ""},
		"no filter":       {func(l *client.LDAP) { l.Filter = "uid={user}" + ")" }, "user filter"},
		"for all users":   {func(l *client.LDAP) { l.Filter = "(objectClass=person)" }, "must contain (uid={user})"},
		"not by the name": {func(l *client.LDAP) { l.Filter = "(mail={user})" }, "must contain (uid={user})"},
		"groups":          {func(l *client.LDAP) { l.Groups.Map = map[string]string{"cn=x,dc=y": "dev"} }, ""},
		"groups by no DN": {func(l *client.LDAP) {
			l.Groups.Map = map[string]string{"x": "dev"}
		}, "the mapped group"},
		"to no name":        {func(l *client.LDAP) { l.Groups.Map = map[string]string{"cn=x": "a b"} }, "name"},
		"groups anywhere":   {func(l *client.LDAP) { l.Groups.All = true }, "base"},
		"searched anywhere": {func(l *client.LDAP) { l.Groups.Filter = "(member={dn})" }, "base"},
		"of everybody":      {func(l *client.LDAP) { l.Groups.Base, l.Groups.Filter = "dc=x", "(cn=x)" }, "must contain"},
		"a prefix":          {func(l *client.LDAP) { l.Groups.Prefix = "a:" }, "name"},
	} {
		l := minimalLDAP()
		x.change(&l)
		err := Check(client.Provider{Name: "corp", LDAP: &l})
		if x.fault == "" && err != nil || x.fault != "" && (err == nil || !strings.Contains(err.Error(), x.fault)) {
			t.Errorf("case %q: Check = %v, want the error text %q (empty for success)", name, err, x.fault)
		}
	}

	l, o := minimalLDAP(), client.OIDC{Issuer: "https://login.example.org", ClientID: "pier"}
	for name, p := range map[string]client.Provider{
		"neither": {Name: "corp"}, "both": {Name: "corp", LDAP: &l, OIDC: &o}, "no name": {LDAP: &l},
		"no client": {Name: "x", OIDC: &client.OIDC{Issuer: o.Issuer}},
	} {
		if Check(p) == nil {
			t.Errorf("Check accepted an invalid provider (%s), want an error", name)
		}
	}

	for _, body := range []string{"", "{}", "[]", `{"ldap":{}}`, `{"ldap":{"urls":"x"}}`,
		`{"later":1,"ldap":{"urls":["ldaps://x"],"base":"dc=x","groups":{}}}`,
		`{"ldap":{"urls":["ldaps://x"],"base":"dc=x","later":1,"groups":{}}}`} {
		if p, err := Decode("corp", []byte(body), 1); err == nil {
			t.Errorf("Decode(%q) = %+v, want an error", body, p)
		}
	}

	if p, err := Decode("corp", []byte(`{"name":"other","ldap":{"urls":["ldaps://x"],"base":"dc=x","groups":{}}}`),
		3); err != nil || p.Name != "corp" || p.Generation != 3 {
		t.Errorf("Decode of a valid provider = %+v, %v, want the name corp and generation 3", p, err)
	}
}

// server starts a fake LDAP server that calls serve for each connection until the test ends, and returns its URL.
func (n network) server(serve func(conn net.Conn)) (url string) {
	lis := n.listen()
	var work sync.WaitGroup
	work.Go(func() {
		for {
			conn, err := lis.Accept()
			if err != nil {
				return
			}
			work.Go(func() {
				defer func() { _ = conn.Close() }()
				serve(conn)
			})
		}
	})

	n.t.Cleanup(func() {
		_ = lis.Close()
		work.Wait()
	})

	return "ldap://" + lis.Addr().String()
}

// hang reads from a connection and never responds.
func hang(conn net.Conn) { _, _ = io.Copy(io.Discard, conn) }

// A login against a broken LDAP server fails with ErrNoAnswer within the timeout. The synctest bubble also checks that
// no goroutines leak.
func TestLoginAtBrokenLDAPServerFailsInTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		flood := bytes.Repeat([]byte{0}, 64<<10)
		for name, serve := range map[string]func(conn net.Conn){
			"hangs":      hang,
			"closes":     func(net.Conn) {},
			"talks HTTP": func(conn net.Conn) { _, _ = io.WriteString(conn, "HTTP/1.1 400 Bad Request\r\n\r\n"); hang(conn) },
			"a huge answer": func(conn net.Conn) {
				_, _ = conn.Write([]byte{0x30, 0x84, 0x7f, 0xff, 0xff, 0xff})
				writeForever(conn, flood)
			},
			"never an end": func(conn net.Conn) {
				_, _ = conn.Write([]byte{0x30, 0x80})
				writeForever(conn, []byte{0x30, 0x80, 0x04, 0x01, 0x61})
			},
			"odd packets": func(conn net.Conn) {
				_, _ = conn.Write([]byte{0x30, 0x00, 0x30, 0x03, 0x02, 0x01, 0x01, 0x02, 0x01, 0x01})
				hang(conn)
			},
			"another's ID": func(conn net.Conn) {
				writeForever(conn, []byte{0x30, 0x0c, 0x02, 0x01, 0x63, 0x61, 0x07, 0x0a, 0x01, 0x00, 0x04, 0x00, 0x04, 0x00})
			},
		} {
			if isCostly := name == "never an end" || name == "another's ID"; isCostly && !tier.IsFull() {
				continue // The client parses megabytes of tiny packets before it gives up.
			}

			for _, insecure := range []bool{true, false} { // without TLS, and with StartTLS
				l := minimalLDAP()
				l.URLs, l.Insecure = []string{lan.server(serve)}, insecure
				d := newLDAPProvider(l, lan.DialContext)

				began := time.Now()
				_, err := d.login(t.Context(), loginRequest{user: "alice", password: "x", note: func(string, ...any) {}})
				if !errors.Is(err, auth.ErrNoAnswer) || time.Since(began) > 5*time.Second {
					t.Errorf("login at a broken server (%s) = %v after %s, want ErrNoAnswer within 5s", name, err, time.Since(began))
				}
			}
		}
	})
}

// The LDAP client limits how many bytes it reads from a server, in addition to how long it waits.
func TestLDAPResponseSizeIsLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		l := minimalLDAP()
		l.Insecure = true
		l.URLs = []string{lan.server(func(conn net.Conn) {
			_, _ = conn.Write([]byte{0x30, 0x84, 0x7f, 0xff, 0xff, 0xff})
			writeForever(conn, append([]byte{0x04, 0x82, 0x10, 0x00}, make([]byte, 4096)...))
		})}
		d := newLDAPProvider(l, lan.DialContext)
		_, err := d.login(t.Context(), loginRequest{user: "alice", password: "x", note: func(string, ...any) {}})
		if !errors.Is(err, auth.ErrNoAnswer) || !strings.Contains(err.Error(), "more than") {
			t.Errorf("login with an endless response = %v, want an ErrNoAnswer about the size limit", err)
		}
	})
}

func writeForever(conn net.Conn, data []byte) {
	data = bytes.Repeat(data, max(1, 4096/len(data))) // Fewer, larger writes take less CPU time.
	for {
		if _, err := conn.Write(data); err != nil {
			return
		}
	}
}

// If no server answers, logins fail at once for a while, or until the settings change.
func TestUnreachableServersBackOff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		var tries sync.Map
		silent := lan.server(func(conn net.Conn) { tries.Store(conn.RemoteAddr().String(), true) })
		count := func() (n int) { tries.Range(func(any, any) bool { n++; return true }); return n }

		l := minimalLDAP()
		l.URLs, l.Insecure = []string{silent, silent}, true
		p := &Providers{Dial: lan.DialContext}
		p.Set([]Provider{{Name: "corp", LDAP: &l, Generation: 1}})

		if _, err := p.Check(t.Context(), "", "alice", ""); !errors.Is(err, auth.ErrWrongLogin) || count() != 0 {
			t.Errorf("login with an empty password: %v, after %d connections, want ErrWrongLogin without connecting",
				err, count())
		}

		for range 5 {
			if _, err := p.Check(t.Context(), "", "alice", "x"); !errors.Is(err, auth.ErrNoAnswer) ||
				!strings.Contains(err.Error(), "corp") {
				t.Errorf("login while no server responds = %v, want an ErrNoAnswer that names corp", err)
			}
		}
		if n := count(); n != 2 {
			t.Errorf("five logins made %d connections, want 2, one for each server", n)
		}

		// Setting the same configuration again doesn't end the backoff.
		p.Set([]Provider{{Name: "corp", LDAP: &l, Generation: 1}})
		_, _ = p.Check(t.Context(), "", "alice", "x")
		if n := count(); n != 2 {
			t.Errorf("%d connections after the same settings again, want still 2", n)
		}

		p.Set([]Provider{{Name: "corp", LDAP: &l, Generation: 2}})
		_, _ = p.Check(t.Context(), "", "alice", "x")
		if n := count(); n != 4 {
			t.Errorf("%d connections after new settings, want 4", n)
		}
	})
}

// A working server is eventually reached, even if the servers listed before it hang.
func TestLoginFailsOverPastHangingServers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		l := minimalLDAP()
		l.Insecure = true
		live, _ := lan.startLDAPServer(nil)
		l.URLs = append(slices.Repeat([]string{lan.server(hang)}, 4), live)
		p := &Providers{Dial: lan.DialContext}
		p.Set([]Provider{{Name: "corp", LDAP: &l, Generation: 1}})

		for range 2 { // each login has time for three servers, and begins one server later
			if _, err := p.Check(t.Context(), "", "alice", "x"); !errors.Is(err, auth.ErrNoAnswer) {
				t.Fatalf("login at hanging servers = %v, want ErrNoAnswer", err)
			}
			time.Sleep(ldapBackoff)
		}

		if _, err := p.Check(t.Context(), "", "alice", "x"); err != nil {
			t.Errorf("the third login = %v, want it to succeed at the last server", err)
		}
	})
}

// If one identity provider doesn't respond, the login fails instead of trying the next provider, where the same name
// may belong to a different person.
func TestUnreachableProviderIsNotSkipped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		first, second := minimalLDAP(), client.OIDC{Issuer: "https://x", ClientID: "x"}
		first.URLs = []string{lan.server(func(net.Conn) {})}
		later := minimalLDAP()
		later.URLs = []string{lan.server(func(net.Conn) {
			t.Error("the provider after the unreachable one got a connection, want none")
		})}
		p := &Providers{Dial: lan.DialContext}
		p.Set([]Provider{
			{Name: "a", OIDC: &second}, {Name: "b", LDAP: &first},
			{Name: "c", LDAP: &later},
		})

		if _, err := p.Check(t.Context(), "", "alice", "x"); !errors.Is(err, auth.ErrNoAnswer) {
			t.Errorf("login with an unreachable provider = %v, want ErrNoAnswer", err)
		}
		if _, err := p.Check(t.Context(), "a", "alice", "x"); !errors.Is(err, auth.ErrWrongLogin) {
			t.Errorf("login at a provider that checks no passwords: %v, want ErrWrongLogin", err)
		}

		for _, name := range []string{"a", "none", ""} {
			if _, err := p.Revalidate(t.Context(), auth.Caller{Name: "alice", Provider: name}); !errors.Is(err,
				auth.ErrWrongLogin) {
				t.Errorf("Revalidate at the provider %q = %v, want ErrWrongLogin", name, err)
			}
		}

		if _, ok := p.Try(context.Background(), client.ProviderTest{Name: "none"}); ok {
			t.Error("Try found a provider that doesn't exist")
		}
	})
}

// startLDAPServer starts an LDAP server with one user, and returns its URL and a counter of bind requests. The code
// map gives the result code of a search for each base DN.
func (n network) startLDAPServer(code map[string]int64) (url string, binds *atomic.Int64) {
	binds = &atomic.Int64{}

	return n.server(func(conn net.Conn) {
		for {
			p, err := ber.ReadPacket(conn)
			if err != nil {
				return
			}

			switch id, op := p.Children[0].Value, p.Children[1]; op.Tag {
			case 0: // This is an LDAP bind request.
				binds.Add(1)
				sendLDAPResult(conn, id, 1, 0)
			case 3: // This is an LDAP search request.
				base, _ := op.Children[0].Value.(string)
				if code[base] == 0 {
					values := ber.Encode(ber.ClassUniversal, ber.TypeConstructed, ber.TagSet, nil, "")
					values.AppendChild(ldapString("alice"))
					attribute, attributes := ber.NewSequence(""), ber.NewSequence("")
					attribute.AppendChild(ldapString("uid"))
					attribute.AppendChild(values)
					attributes.AppendChild(attribute)
					sendLDAP(conn, id, 4, ldapString("uid=alice,"+base), attributes)
				}
				sendLDAPResult(conn, id, 5, code[base])
			}
		}
	}), binds
}

func ldapString(s string) *ber.Packet {
	return ber.NewString(ber.ClassUniversal, ber.TypePrimitive, ber.TagOctetString, s, "")
}

func sendLDAP(conn net.Conn, id any, tag ber.Tag, parts ...*ber.Packet) {
	operation := ber.Encode(ber.ClassApplication, ber.TypeConstructed, tag, nil, "")
	for _, part := range parts {
		operation.AppendChild(part)
	}

	message := ber.NewSequence("")
	message.AppendChild(ber.NewInteger(ber.ClassUniversal, ber.TypePrimitive, ber.TagInteger, id, ""))
	message.AppendChild(operation)
	_, _ = conn.Write(message.Bytes())
}

func sendLDAPResult(conn net.Conn, id any, tag ber.Tag, code int64) {
	result := ber.NewInteger(ber.ClassUniversal, ber.TypePrimitive, ber.TagEnumerated, code, "")
	sendLDAP(conn, id, tag, result, ldapString(""), ldapString(""))
}

// An LDAP server that fails to list one user's groups is still used for later logins. Logins back off only after every
// server was busy or didn't respond.
func TestInconclusiveAnswerCausesNoBackoff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		silent := lan.server(func(net.Conn) {})
		// Each login binds three times: to search for alice, as alice, and to search for her groups.
		for code, want := range map[int64]int64{
			ldap.LDAPResultSizeLimitExceeded: 6, ldap.LDAPResultAdminLimitExceeded: 6, ldap.LDAPResultBusy: 3,
			ldap.LDAPResultUnavailable: 3,
		} {
			for _, others := range [][]string{nil, {silent}} {
				l := minimalLDAP()
				l.Insecure, l.Groups = true, client.LDAPGroups{
					Base: "ou=groups,dc=example,dc=org", Filter: "(member={dn})", All: true,
				}
				url, binds := lan.startLDAPServer(map[string]int64{l.Groups.Base: code})
				l.URLs = append(others, url)

				p := &Providers{Dial: lan.DialContext}
				p.Set([]Provider{{Name: "corp", LDAP: &l, Generation: 1}})

				for range 2 {
					if _, err := p.Check(t.Context(), "", "alice", "x"); !errors.Is(err, auth.ErrNoAnswer) {
						t.Errorf("login with the LDAP result code %d = %v, want ErrNoAnswer", code, err)
					}
				}
				if n := binds.Load(); n != want {
					t.Errorf("LDAP result code %d, behind %d silent servers: %d binds for two logins, want %d",
						code, len(others), n, want)
				}
			}
		}
	})
}

// Passwords that are too long, or that a server could take for an empty one, are never sent.
func TestInvalidPasswordsAreNotSent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		l := minimalLDAP()
		l.Insecure = true
		url, binds := lan.startLDAPServer(nil)
		l.URLs = []string{url}
		p := &Providers{Dial: lan.DialContext}
		p.Set([]Provider{{Name: "corp", LDAP: &l, Generation: 1}})

		if c, err := p.Check(t.Context(), "", "alice", "x"); err != nil || c.Name != "alice" {
			t.Fatalf("login with a valid password = %+v, %v, want alice", c, err)
		}

		had := binds.Load()
		for _, password := range []string{"", "\x00", "\x00x", "x\x00", strings.Repeat("x", maxLDAPPassword+1)} {
			if _, err := p.Check(t.Context(), "", "alice", password); !errors.Is(err, auth.ErrWrongLogin) ||
				binds.Load() != had {
				t.Errorf("login with the password %.10q = %v, want ErrWrongLogin without a bind", password, err)
			}
		}
	})
}

// A group name with a Unicode letter whose lower case is an ASCII letter must not match the group with the ASCII name.
func TestUnicodeLookalikeGroupNamesDoNotMatch(t *testing.T) {
	m := newGroupMap(client.LDAPGroups{Base: "ou=groups,dc=x", All: true, Prefix: "Corp-"})
	if got := m.translate("cn=DEV,ou=groups,dc=x"); len(got) != 1 || got[0] != "Corp-dev" {
		t.Errorf("groups for cn=DEV = %q, want only Corp-dev", got)
	}
	if got := m.translate("cn=\u212aernel,ou=groups,dc=x"); got != nil { // the Kelvin sign
		t.Errorf("groups for a name with the Kelvin sign = %q, want none", got)
	}
}

// The report of a provider test contains no control characters, so that LDAP names can't inject escape sequences into
// the administrator's terminal.
func TestProviderReportHasNoControlCharacters(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		l := minimalLDAP()
		l.Insecure, l.Base = true, "ou=\x1b[2Jpeople\r\n,dc=x"
		url, _ := lan.startLDAPServer(nil)
		l.URLs = []string{url}
		p := &Providers{Dial: lan.DialContext}
		p.Set([]Provider{{Name: "corp", LDAP: &l, Generation: 1}})
		report, ok := p.Try(t.Context(), client.ProviderTest{Name: "corp", User: "alice", LookupOnly: true})
		said := strings.Join(report.Steps, "")
		if !ok || !report.OK || !strings.Contains(said, "[2Jpeople") || strings.ContainsAny(said, "\x1b\r\n") {
			t.Errorf("Try = %+v, %t, want a successful report that shows the base DN without control characters", report, ok)
		}
	})
}

func TestServerWithoutACommonCipherIsExplained(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)

		// OpenLDAP just closes the connection.
		address := lan.server(func(conn net.Conn) { _, _ = conn.Read(make([]byte, 4096)) })
		l := minimalLDAP()
		l.URLs = []string{strings.Replace(address, "ldap:", "ldaps:", 1)}

		err := newLDAPProvider(l, lan.DialContext).reach(t.Context())
		if err == nil || !strings.Contains(err.Error(), "ECDHE") {
			t.Errorf("reach = %v, want an error that mentions the ciphers", err)
		}
	})
}
