//go:build e2e

package ldap

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/go-ldap/ldap/v3"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/client"
	"pier/test/kit/ports"
)

// provider returns the LDAP settings with which Pier connects to this server. Each argument has the form DN=GROUP, and
// maps an LDAP group to a Pier group.
func (s *Server) provider(groups ...string) client.LDAP {
	l := client.LDAP{URLs: []string{s.URL()}, CA: s.CA, BindDN: Service, BindPassword: Secret, Base: People}
	for _, g := range groups {
		i := strings.LastIndexByte(g, '=')
		if l.Groups.Map == nil {
			l.Groups.Map = map[string]string{}
		}
		l.Groups.Map[g[:i]] = g[i+1:]
	}
	return l
}

// providers returns a set of identity providers that contains only l, under the name corp.
func providers(t *testing.T, l client.LDAP) *sso.Providers {
	t.Helper()
	p := client.Provider{Name: "corp", LDAP: &l}
	if err := sso.Check(p); err != nil {
		t.Fatal(err)
	}
	out := new(sso.Providers)
	out.Set([]sso.Provider{{Provider: p, Generation: 7}})
	return out
}

func TestLoginAcceptsOnlyValidCredentials(t *testing.T) {
	s := Start(t)
	alice := s.Person("Alice", "alice's password", "mail=alice@example.org")
	bob := s.Person("bob", "bob's password", "employeeType=disabled")
	locked := s.Person("locked", "locked's password")
	s.Person("twin", "twin's password")
	s.Add("uid=twin,"+Groups, "account", "simpleSecurityObject", "userPassword=twin's password")

	for _, ou := range []string{"a", "b", "c"} {
		s.Add("ou="+ou+","+People, "organizationalUnit")
		s.Add("uid=triplet,ou="+ou+","+People, "account", "simpleSecurityObject", "userPassword=triplet's password")
	}

	s.Person("many", "many's password", "uid=more")
	s.Person("odd", "odd's password", "uid=odd one")
	s.Set(locked, "pwdAccountLockedTime", "000001010000Z")
	s.Group("devs", alice, bob)
	s.Group("Ops Team", alice)

	l := s.provider("CN=Devs,"+Groups+"=developers", "cn=ops team,"+Groups+"=ops", "cn=none,"+Groups+"=none")
	l.Base, l.Filter = Base, "(&(|(uid={user})(mail={user}))(!(employeeType=disabled)))"
	p := providers(t, l)

	for _, x := range []struct {
		name, password string
		who            string
		groups         []string
	}{
		{"alice", "alice's password", "alice", []string{"developers", "ops"}},
		{"ALICE", "alice's password", "alice", []string{"developers", "ops"}},
		{"alice@example.org", "alice's password", "alice", []string{"developers", "ops"}},
		{"alice", "alice's passworD", "", nil}, {"alice", "", "", nil}, {"alice", "bob's password", "", nil},
		{"alice", strings.Repeat("x", 10_000), "", nil}, {"nobody", "alice's password", "", nil}, {"", "", "", nil},
		{"bob", "bob's password", "", nil}, {"locked", "locked's password", "", nil}, {"twin", "twin's password", "", nil},
		{"triplet", "triplet's password", "", nil},
		{"many", "many's password", "", nil}, {"odd", "odd's password", "", nil},
		{"*", "alice's password", "", nil}, {"*)(uid=*", "alice's password", "", nil},
		{"alice)(&", "alice's password", "", nil},
		{"alice)(|(uid=*", "alice's password", "", nil}, {`\2a`, "alice's password", "", nil},
		{"al*", "alice's password", "", nil},
		{"alice\x00", "alice's password", "", nil}, {"Алиса", "alice's password", "", nil},
	} {
		c, err := p.Check(t.Context(), "corp", x.name, x.password)
		switch {
		case x.who == "" && (!errors.Is(err, auth.ErrWrongLogin) || c.Name != ""):
			t.Errorf("login of %.20q with the password %.20q = %+v, %v, want ErrWrongLogin", x.name, x.password, c, err)
		case x.who != "" && (err != nil || c.Name != x.who || !slices.Equal(c.Groups, x.groups) || c.Provider != "corp" ||
			c.ProviderGeneration != 7):
			t.Errorf("login of %.20q = %+v, %v, want %s with the groups %v, from generation 7 of the provider corp",
				x.name, c, err, x.who, x.groups)
		}
	}

	// Confirm that slapd accepts a bind with an empty password, which shows that Pier itself refuses such logins.
	s.Do(func(*ldap.Conn) error {
		conn, err := ldap.DialURL(s.Plain())
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()
		return conn.UnauthenticatedBind(alice)
	})
}

// Users stay logged in until the directory rejects them, and always have their current groups.
func TestRevalidateFollowsDirectoryChanges(t *testing.T) {
	s := Start(t)
	alice, carol := s.Person("alice", "alice's password"), s.Person("carol", "carol's password")
	devs := s.Group("devs", alice, carol)
	l := s.provider(devs + "=developers")
	l.Filter = "(&(uid={user})(!(employeeType=disabled)))"
	p := providers(t, l)

	c, err := p.Check(t.Context(), "", "alice", "alice's password")
	if err != nil || !slices.Equal(c.Groups, []string{"developers"}) {
		t.Fatalf("login of alice = %+v, %v, want the group developers", c, err)
	}

	again := func() (auth.Caller, error) { return p.Revalidate(t.Context(), c) }
	if c, err := again(); err != nil || !slices.Equal(c.Groups, []string{"developers"}) {
		t.Errorf("Revalidate of an unchanged user = %+v, %v, want the group developers", c, err)
	}

	s.Set(devs, "member", carol)
	if c, err := again(); err != nil || len(c.Groups) != 0 {
		t.Errorf("Revalidate after leaving the group = %+v, %v, want no groups", c, err)
	}

	s.Set(alice, "employeeType", "disabled")
	if c, err := again(); !errors.Is(err, auth.ErrWrongLogin) {
		t.Errorf("Revalidate of a disabled user = %+v, %v, want ErrWrongLogin", c, err)
	}

	s.Set(alice, "employeeType")
	if _, err := again(); err != nil {
		t.Errorf("Revalidate of a user who was enabled again failed: %v", err)
	}

	s.Remove(alice)
	if c, err := again(); !errors.Is(err, auth.ErrWrongLogin) {
		t.Errorf("Revalidate of a removed user = %+v, %v, want ErrWrongLogin", c, err)
	}

	s.Person("alice", "another's password")
	if c, err := again(); !errors.Is(err, auth.ErrWrongLogin) {
		t.Errorf("Revalidate after another user took the name = %+v, %v, want ErrWrongLogin", c, err)
	}
}

// If two directories have a user with the same name, the first directory's user can log in.
func TestFirstDirectoryWithTheUserWins(t *testing.T) {
	first, second := Start(t), Start(t)
	first.Person("alice", "alice's password")
	second.Person("alice", "another's password")
	second.Person("bob", "bob's password")

	a, b := first.provider(), second.provider()
	p := new(sso.Providers)
	p.Set([]sso.Provider{
		{Name: "a", LDAP: &a}, {Name: "b", LDAP: &b},
	})

	for _, x := range []struct{ provider, name, password, from string }{
		{"", "alice", "alice's password", "a"}, {"", "alice", "another's password", ""},
		{"b", "alice", "another's password", "b"},
		{"", "bob", "bob's password", "b"}, {"a", "bob", "bob's password", ""}, {"", "carol", "x", ""},
	} {
		c, err := p.Check(t.Context(), x.provider, x.name, x.password)
		if c.Provider != x.from || (err == nil) != (x.from != "") || err != nil && !errors.Is(err, auth.ErrWrongLogin) {
			t.Errorf("login of %s at the provider %q = %+v, %v, want a user of %q, or ErrWrongLogin if that is empty",
				x.name, x.provider, c, err, x.from)
		}
	}
}

// Each way of looking up groups returns the expected groups, both at login and on revalidation.
func TestEachGroupLookupFindsTheGroups(t *testing.T) {
	s := Start(t)
	alice := s.Person("alice", "alice's password")
	s.Group("Devs", alice)
	s.Group("under_score", alice)
	s.Group("two words", alice)
	s.Add("ou=elsewhere,"+Base, "organizationalUnit")
	s.Add("cn=admins,ou=elsewhere,"+Base, "groupOfNames", "member="+alice)
	s.Add("cn=posix,"+Groups, "posixGroup", "gidNumber=1", "memberUid=alice")

	for name, x := range map[string]struct {
		groups client.LDAPGroups
		want   string
	}{
		"none":              {client.LDAPGroups{}, ""},
		"all, by attribute": {client.LDAPGroups{All: true, Base: Groups}, "devs under_score"},
		"with a prefix":     {client.LDAPGroups{All: true, Base: Groups, Prefix: "corp-"}, "corp-devs corp-under_score"},
		"searched":          {client.LDAPGroups{All: true, Base: Groups, Filter: "(member={dn})"}, "devs under_score"},
		"searched by name":  {client.LDAPGroups{All: true, Base: Groups, Filter: "(memberUid={user})"}, "posix"},
		"mapped elsewhere": {client.LDAPGroups{Map: map[string]string{"cn=admins,ou=elsewhere," + Base: "admins"}},
			"admins"},
		"below the base": {client.LDAPGroups{
			Base: Groups, Map: map[string]string{"cn=admins,ou=elsewhere," + Base: "admins", "cn=devs," + Groups: "d"},
		}, "d"},
		"both": {client.LDAPGroups{
			All: true, Base: Groups, Filter: "(member={dn})", Map: map[string]string{"cn=two words," + Groups: "two"},
		}, "devs two under_score"},
	} {
		l := s.provider()
		l.Groups = x.groups
		p := providers(t, l)

		c, err := p.Check(t.Context(), "corp", "alice", "alice's password")
		if got := strings.Join(c.Groups, " "); err != nil || got != x.want {
			t.Errorf("%s: groups at login = %q, %v, want %q", name, got, err, x.want)
		}

		if c, err := p.Revalidate(t.Context(), c); err != nil || strings.Join(c.Groups, " ") != x.want {
			t.Errorf("%s: groups after Revalidate = %q, %v, want %q", name, c.Groups, err, x.want)
		}
	}
}

// A login with wrong settings fails with ErrNoAnswer, not as a wrong password.
func TestBadSettingsAreNotAWrongPassword(t *testing.T) {
	s, other := Start(t), Start(t)
	s.Person("alice", "alice's password")
	dead := "ldaps://" + ports.Address(t)

	for name, x := range map[string]struct {
		change func(l *client.LDAP)
		ok     bool
	}{
		"ldaps":                {func(*client.LDAP) {}, true},
		"StartTLS":             {func(l *client.LDAP) { l.URLs = []string{s.Plain()} }, true},
		"in the open":          {func(l *client.LDAP) { l.URLs, l.Insecure, l.CA = []string{s.Plain()}, true, "" }, true},
		"the second answers":   {func(l *client.LDAP) { l.URLs = []string{dead, s.URL()} }, true},
		"none answers":         {func(l *client.LDAP) { l.URLs = []string{dead} }, false},
		"another CA":           {func(l *client.LDAP) { l.CA = other.CA }, false},
		"another CA, StartTLS": {func(l *client.LDAP) { l.CA, l.URLs = other.CA, []string{s.Plain()} }, false},
		"the system's CAs":     {func(l *client.LDAP) { l.CA = "" }, false},
		"no TLS at that port": {func(l *client.LDAP) {
			l.URLs = []string{strings.Replace(s.Plain(), "ldap:", "ldaps:", 1)}
		}, false},
		"bind password wrong": {func(l *client.LDAP) { l.BindPassword = "wrong" }, false},
		"nobody may look":     {func(l *client.LDAP) { l.BindDN, l.BindPassword = "", "" }, false},
		"a base that isn't":   {func(l *client.LDAP) { l.Base = "ou=none," + Base }, false},
		"a group base that isn't": {func(l *client.LDAP) {
			l.Groups = client.LDAPGroups{All: true, Base: "ou=none," + Base, Filter: "(member={dn})"}
		}, false},
	} {
		l := s.provider()
		x.change(&l)
		p := providers(t, l)

		_, err := p.Check(t.Context(), "corp", "alice", "alice's password")
		if x.ok && err != nil || !x.ok && !errors.Is(err, auth.ErrNoAnswer) {
			t.Errorf("%s: login error = %v, want success = %t, and ErrNoAnswer for a failure", name, err, x.ok)
		}
		if err != nil && (strings.Contains(err.Error(), "alice's password") || strings.Contains(err.Error(), Secret)) {
			t.Errorf("%s: the login error reveals a password: %v", name, err)
		}

		report, ok := p.Try(t.Context(), client.ProviderTest{Name: "corp", User: "alice", Password: "alice's password"})
		if !ok || report.OK != x.ok || len(report.Steps) == 0 {
			t.Errorf("%s: provider test = %+v, want at least one step and OK = %t", name, report, x.ok)
		}
	}

	// A login must fail if Pier connects to the LDAP server by a host name that the server's certificate doesn't list.
	renamed := s.provider()
	renamed.URLs = []string{"ldaps://other.example.org"}
	p := &sso.Providers{Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, s.secured)
	}}
	p.Set([]sso.Provider{{Name: "corp", LDAP: &renamed}})

	_, err := p.Check(t.Context(), "corp", "alice", "alice's password")
	if _, wrongName := errors.AsType[x509.HostnameError](err); !wrongName || !errors.Is(err, auth.ErrNoAnswer) {
		t.Errorf("login through a host name that the certificate lacks = %v, want ErrNoAnswer with a HostnameError", err)
	}
}

// If a client cancels its login, that doesn't count as a failure of the server.
func TestCancelledLoginIsNoServerFailure(t *testing.T) {
	s := Start(t)
	s.Person("alice", "alice's password")
	proxy := s.Proxy()
	l := s.provider()
	l.URLs = []string{proxy.URL}
	p := providers(t, l)

	proxy.Stick(true)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		_, err := p.Check(ctx, "corp", "alice", "alice's password")
		done <- err
	}()

	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("error of a canceled login = %v, want context.Canceled", err)
	}

	proxy.Stick(false)
	if _, err := p.Check(t.Context(), "corp", "alice", "alice's password"); err != nil {
		t.Errorf("the login after a canceled login failed: %v", err)
	}
}
