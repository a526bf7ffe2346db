package promises

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// shortest is the minimum length of a secret. A shorter one could appear in a long text by chance.
const shortest = 8

// ledger finds secrets in texts: as they are, in base64, in hex, and escaped for a URL or JSON. The zero value is ready
// to use. It is safe for concurrent use.
type ledger struct {
	mu    sync.Mutex
	forms []form
	texts []text
}

type form struct {
	secret, kind string
	bytes        []byte
}

type text struct {
	where string
	bytes []byte
	may   []string
}

// Keep records a secret and its name. The secret must have at least eight bytes.
func (l *ledger) Keep(name, secret string) error {
	if len(secret) < shortest {
		return fmt.Errorf("the secret %s has only %d bytes, so it could appear in a text by chance", name, len(secret))
	}

	quoted, err := json.Marshal(secret)
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	for kind, as := range map[string]string{
		"as it is": secret, "in hex": hex.EncodeToString([]byte(secret)),
		"in HEX":            strings.ToUpper(hex.EncodeToString([]byte(secret))),
		"escaped for a URL": url.QueryEscape(secret), "escaped for a path": url.PathEscape(secret),
		"in JSON": strings.Trim(string(quoted), `"`),
		"quoted":  strings.Trim(strconv.Quote(secret), `"`), "as numbers": strings.Trim(fmt.Sprint([]byte(secret)), "[]"),
	} {
		l.forms = append(l.forms, form{name, kind, []byte(as)})
	}

	for shift := range 3 { // base64 depends on the secret's position in the text
		l.forms = append(l.forms, form{name, "in base64", stableBase64(base64.RawStdEncoding, secret, shift)},
			form{name, "in base64 for URLs", stableBase64(base64.RawURLEncoding, secret, shift)})
	}

	return nil
}

// stableBase64 returns the part of the encoding that depends only on the secret, if shift other bytes come before it.
func stableBase64(enc *base64.Encoding, secret string, shift int) []byte {
	whole := enc.EncodeToString(append(make([]byte, shift), secret...))
	from := []int{0, 2, 3}[shift]
	to := len(whole)
	if (shift+len(secret))%3 != 0 {
		to-- // the last character also depends on what follows
	}
	return []byte(whole[from:to])
}

// Gather adds a text to search, dropping any 4 KiB runs of zeros. The may parameter names the secrets that are allowed
// in the text.
func (l *ledger) Gather(where string, b []byte, may ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.texts = append(l.texts, text{where, bytes.ReplaceAll(b, make([]byte, 4096), nil), may})
}

// Found returns a description of each leak in the gathered texts.
func (l *ledger) Found() []string {
	l.mu.Lock()
	defer l.mu.Unlock()

	var out []string
	for _, t := range l.texts {
		for _, f := range l.forms {
			i := bytes.Index(t.bytes, f.bytes)
			if i < 0 || slices.Contains(t.may, f.secret) {
				continue
			}

			around := t.bytes[max(0, i-80):min(len(t.bytes), i+len(f.bytes)+20)]
			out = append(out, fmt.Sprintf("%s has the secret %s %s: …%q…", t.where, f.secret, f.kind, around))
		}

		if bytes.Contains(t.bytes, []byte("PRIVATE KEY")) && !slices.Contains(t.may, "a private key") {
			out = append(out, t.where+" has a private key")
		}
	}

	slices.Sort(out)
	return slices.Compact(out)
}

// Size returns the number of secrets, texts and bytes, so that a test can check that there was something to search.
func (l *ledger) Size() (secrets, texts, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := map[string]bool{}
	for _, f := range l.forms {
		known[f.secret] = true
	}
	for _, t := range l.texts {
		bytes += len(t.bytes)
	}
	return len(known), len(l.texts), bytes
}

// The ledger finds a secret in any encoding, and doesn't report texts that are free of secrets.
func TestLedgerFindsSecretsInEveryEncoding(t *testing.T) {
	const secret = `p"ss wörd: <1>&2/3+4`
	quoted, err := json.Marshal(map[string]string{"x": secret})
	if err != nil {
		t.Fatal(err)
	}

	leaks := []string{
		"level=INFO msg=" + secret, string(quoted), fmt.Sprintf("%q", secret), "/x?y=" + url.QueryEscape(secret),
		"/x/" + url.PathEscape(secret),
		hex.EncodeToString([]byte("x" + secret)), fmt.Sprintf("%X", secret), fmt.Sprint([]byte("a" + secret + "b")),
		"-----BEGIN PRIVATE KEY-----",
	}
	for shift := range 4 {
		for _, enc := range []*base64.Encoding{base64.StdEncoding, base64.URLEncoding, base64.RawURLEncoding} {
			leaks = append(leaks, enc.EncodeToString([]byte(strings.Repeat("u", shift)+":"+secret+strings.Repeat("v", shift))))
		}
	}

	for _, leak := range leaks {
		var l ledger
		if err := l.Keep("password", secret); err != nil {
			t.Fatal(err)
		}

		l.Gather("clean", []byte("nothing to see: p ss wörd"))
		l.Gather("allowed", []byte(leak), "password", "a private key")
		if got := l.Found(); len(got) != 0 {
			t.Errorf("leaks in a clean and an exempt text = %q, want none", got)
		}

		l.Gather("log", []byte("before "+leak+" after"))
		if got := l.Found(); len(got) == 0 || !strings.HasPrefix(got[0], "log has ") {
			t.Errorf("leaks in a log that contains %q = %q, want the log to be reported", leak, got)
		}
	}

	if err := new(ledger).Keep("short", "short"); err == nil {
		t.Error("Keep accepted a secret of five bytes, want an error because it is too short")
	}
}
