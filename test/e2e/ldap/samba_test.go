//go:build e2e

package ldap

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/go-ldap/ldap/v3"

	"pier/api/client"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/wait"
)

const (
	domainBase     = "DC=corp,DC=test"
	domainPassword = "First-pass-1"

	// domainFilter is the filter that the manual recommends.
	domainFilter = "(&(|(sAMAccountName={user})(userPrincipalName={user}))" +
		"(!(userAccountControl:1.2.840.113556.1.4.803:=2)))"

	isolatedVariable = "PIER_TEST_ISOLATED"
)

// isolate runs the test again in new namespaces without a route out, because Samba uses fixed ports and paths. It
// reports whether this process is the isolated one, which must go on with the test.
func isolate(t *testing.T) bool {
	if os.Getenv(isolatedVariable) != "" {
		return true
	}

	const prepare = `ip link set lo up; mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/log; exec "$@"`
	cmd := exec.CommandContext(t.Context(), "unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child",
		"sh", "-ec", prepare, "sh", os.Args[0], "-test.timeout=4m", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), isolatedVariable+"=1")

	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v; the test needs root, and the packages that .ci/suites lists for test-ldap:\n%s", err, output)
	}
	return false
}

// domain is Samba as an Active Directory controller, which locks an account after ten wrong passwords.
type domain struct {
	*Server
	admin *ldap.Conn
}

func startDomain(t *testing.T) domain {
	s := &Server{t: t, dir: t.TempDir(), output: &output{}}
	s.writeCertificates()
	s.writeFile("empty.conf", nil)

	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir = s.dir
		cmd.Stdout = s.output
		cmd.Stderr = s.output
		return cmd
	}

	// The option keeps access rights out of the file system, which may not support them.
	s.must(command("samba-tool", "domain", "provision", "-s", "empty.conf", "--targetdir", filepath.Join(s.dir, "dc"),
		"--server-role", "dc", "--realm", "CORP.TEST", "--domain", "CORP", "--host-name", "dc", "--host-ip", "127.0.0.1",
		"--adminpass", domainPassword, "--option", "vfs objects = dfs_samba4 acl_xattr xattr_tdb").Run())

	samba := command("/usr/sbin/samba", "--foreground", "--model", "single", "-s", "dc/etc/smb.conf",
		"--option", "server services = ldap", "--option", "interfaces = 127.0.0.1/8", "--option", "tls cafile =",
		"--option", "tls certfile = "+filepath.Join(s.dir, "cert.pem"),
		"--option", "tls keyfile = "+filepath.Join(s.dir, "key.pem"))
	s.must(samba.Start())
	t.Cleanup(func() {
		_ = samba.Process.Signal(syscall.SIGKILL)
		_ = samba.Wait()
	})

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.CA))

	d := domain{Server: s}
	wait.Until(t, time.Minute, "Samba accepts connections", func() (err error) {
		d.admin, err = ldap.DialURL("ldaps://127.0.0.1", ldap.DialWithTLSConfig(&tls.Config{RootCAs: roots}))
		return err
	})
	t.Cleanup(func() { _ = d.admin.Close() })

	s.must(d.admin.Bind("Administrator@corp.test", domainPassword))
	d.set(domainBase, "lockoutThreshold", "10")
	return d
}

func accountDN(name string) string { return "CN=" + name + ",CN=Users," + domainBase }

func (d domain) addAccount(name string) {
	password, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(`"`+domainPassword+`"`)))
	d.must(err)

	request := ldap.NewAddRequest(accountDN(name), nil)
	request.Attribute("objectClass", []string{"user"})
	request.Attribute("sAMAccountName", []string{name})
	request.Attribute("userPrincipalName", []string{name + "@corp.test"})
	request.Attribute("unicodePwd", []string{string(password)})
	request.Attribute("userAccountControl", []string{"512"})
	d.must(d.admin.Add(request))
}

func (d domain) set(dn, attribute, value string) {
	request := ldap.NewModifyRequest(dn, nil)
	request.Replace(attribute, []string{value})
	d.must(d.admin.Modify(request))
}

// wrongPasswords returns the domain's own count of an account's wrong passwords.
func (d domain) wrongPasswords(name string) int {
	result, err := d.admin.Search(&ldap.SearchRequest{
		BaseDN: accountDN(name), Filter: "(objectClass=*)", Attributes: []string{"badPwdCount"},
	})
	d.must(err)

	count, err := strconv.Atoi(result.Entries[0].GetAttributeValue("badPwdCount"))
	d.must(err)
	return count
}

func (d domain) provider(bindUser, password string) client.ProviderRequest {
	return client.ProviderRequest{Replace: true, Provider: client.Provider{Name: "corp", LDAP: &client.LDAP{
		URLs: []string{"ldaps://127.0.0.1", "ldap://localhost"}, CA: d.CA,
		BindDN: accountDN(bindUser), BindPassword: password,
		Base: domainBase, Filter: domainFilter, NameAttribute: "sAMAccountName",
	}}}
}

// company is a cluster of three nodes whose users come from a domain.
type company struct {
	*harness.Cluster
	domain domain
}

func (c company) login(x *harness.Node, name, password string) int {
	response, _, err := x.As(ociclient.Basic(name, password)).Do("GET", "/token?service=pier", nil)
	if err != nil {
		return 0
	}
	return response.StatusCode
}

// wantLogins logs in eight times at once on each node, as pushes of an image with eight layers do.
func (c company) wantLogins(t *testing.T, name, password string, want int) {
	t.Helper()

	var logins sync.WaitGroup
	for i := range 8 * len(c.Nodes) {
		logins.Go(func() {
			if got := c.login(c.Nodes[i%len(c.Nodes)], name, password); got != want {
				t.Errorf("login of %s with %.12q = %d, want %d", name, password, got, want)
			}
		})
	}
	logins.Wait()
}

func (c company) awaitLogin(name, password string, want int) {
	for _, x := range c.Nodes {
		c.Eventually(x.Name+" knows the change", func() bool { return c.login(x, name, password) == want })
	}
}

// addUserWithToken creates an account in the domain, and returns a personal token of its user.
func (c company) addUserWithToken(name string) string {
	c.domain.addAccount(name)

	basic := ociclient.Basic(name, domainPassword)
	body, _, err := c.Nodes[0].As(basic).Want(200, "POST", client.Prefix+client.AddToken.Path, []byte(`{"name":"ci"}`))
	c.Must(err)

	token := regexp.MustCompile(`pier_\w+`).FindString(string(body))
	c.awaitLogin(strings.ToLower(name), token, 200)
	return token
}

func TestActiveDirectory(t *testing.T) {
	t.Parallel()
	if !isolate(t) {
		return
	}

	c := company{domain: startDomain(t), Cluster: harness.StartWith(t, 3, harness.Options{Loopback: true})}
	operator := c.Nodes[0].Control()

	for _, name := range []string{"pier", "probe"} {
		c.domain.addAccount(name)
	}
	c.Must(client.AddUser.Run(t.Context(), operator, client.UserRequest{Name: "root", Password: secretOf("root")}))
	c.Must(client.AddProvider.Run(t.Context(), operator, c.domain.provider("pier", domainPassword)))
	c.awaitLogin("probe", domainPassword, 200)

	t.Run("a token works with every name that the password does", func(t *testing.T) {
		token := c.addUserWithToken("JSmith")

		for _, name := range []string{"JSmith", "jsmith", "JSmith@corp.test"} {
			c.wantLogins(t, name, domainPassword, 200)
			c.wantLogins(t, name, token, 200)
		}
		for _, name := range []string{"probe", "probe@corp.test", "root", "jsmith@other.test"} {
			if got := c.login(c.Nodes[0], name, token); got != 401 {
				t.Errorf("login of %s with another user's token = %d, want 401", name, got)
			}
		}
	})

	t.Run("an expired account loses its tokens", func(t *testing.T) {
		token := c.addUserWithToken("carol")

		c.domain.set(accountDN("carol"), "accountExpires", "132000000000000000")
		c.wantLogins(t, "carol", token, 401)

		c.domain.set(accountDN("carol"), "accountExpires", "0")
		c.wantLogins(t, "carol", token, 200)
	})

	t.Run("a mistyped password locks nobody out", func(t *testing.T) {
		c.domain.addAccount("dave")

		for _, name := range []string{"dave", "dave", "dave@corp.test"} {
			c.wantLogins(t, name, "mistyped", 401)
		}
		if got := c.domain.wrongPasswords("dave"); got != len(c.Nodes) {
			t.Errorf("the domain has counted %d wrong passwords, want one for each node", got)
		}

		c.wantLogins(t, "dave", domainPassword, 200)
	})

	t.Run("a mistyped bind password doesn't lock Pier's account", func(t *testing.T) {
		token := c.addUserWithToken("erin")
		c.domain.addAccount("search")
		mistyped := c.domain.provider("search", "mistyped")

		check, err := client.CheckProvider.Do(t.Context(), operator, mistyped)
		if err != nil || !check.StoredWork {
			t.Errorf("the check of the new settings = %+v, %v, want a failure that would replace working ones", check, err)
		}

		c.Must(client.AddProvider.Run(t.Context(), operator, mistyped))
		c.awaitLogin("erin", token, 503)

		// Unlike a login, the doctor observes no backoff.
		for _, x := range c.Nodes {
			c.wantLogins(t, "erin", token, 503)
			c.Must(client.Diagnose.Run(t.Context(), x.Control(), client.None{}))
		}
		if got := c.domain.wrongPasswords("search"); got != 1+len(c.Nodes) {
			t.Errorf("the domain has counted %d wrong passwords, want one for the check and one for each node", got)
		}

		c.Must(client.AddProvider.Run(t.Context(), operator, c.domain.provider("search", domainPassword)))
		c.awaitLogin("erin", token, 200)
	})
}
