package auth

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/go-jose/go-jose/v4"

	"pier/test/kit/oidc"
)

// seed returns an Ed25519 seed that repeats one byte.
func seed(b byte) []byte { return bytes.Repeat([]byte{b}, ed25519.SeedSize) }

// keys returns token keys for the given seeds. The first one signs.
func keys(t testing.TB, seeds ...byte) *Keys {
	t.Helper()
	var all [][]byte
	for _, b := range seeds {
		all = append(all, seed(b))
	}
	k, err := NewKeys(all)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func TestVerifyReturnsTheCallerAndScopesOfAToken(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	k := keys(t, 1)
	alice := Caller{Kind: KindUser, Name: "alice", Generation: 7}
	token, err := k.Issue(UseAccess, alice, []Scope{{"repository", "team/app", []string{"pull", "push"}}, CatalogScope()},
		now, 5*time.Minute)
	if err != nil {
		t.Fatal(err)
	}

	// The token is valid on this node, on another node, and on a node with a newer secret.
	for _, other := range []*Keys{k, keys(t, 1), keys(t, 2, 1)} {
		c, err := other.Verify(UseAccess, token.Text, now.Add(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		if c.Name != "alice" || c.Generation != 7 || c.Scope.Repositories["team/app"] != Pull|Push || !c.Scope.Catalog ||
			c.Scope.Cluster {
			t.Errorf("verified caller = %+v, want alice at generation 7 with only the catalog, and pull and push on team/app", c)
		}
	}

	both := keys(t, 2, 1)
	next, err := both.Issue(UseAccess, alice, nil, now, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	_, err = keys(t, 2).Verify(UseAccess, next.Text, now)
	if _, oldErr := keys(t, 1).Verify(UseAccess, next.Text, now); err != nil || !errors.Is(oldErr, ErrTokenInvalid) {
		t.Errorf("Verify with the new key = %v and with the old key = %v, want nil and ErrTokenInvalid", err, oldErr)
	}

	d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Generation: 7, Groups: []string{"x"}}}, nil)
	if c, ok := d.Renew(alice, now); !ok || !slices.Equal(c.Groups, []string{"x"}) {
		t.Errorf("Renew = %+v, %v, want alice with the group x", c, ok)
	}
	for what, p := range map[string]Principal{
		"changed":      {Name: "alice", Kind: KindUser, Generation: 8},
		"disabled":     {Name: "alice", Kind: KindUser, Generation: 7, Disabled: true},
		"another kind": {Name: "alice", Kind: KindRobot, Generation: 7}, "gone": {Name: "bob", Kind: KindUser, Generation: 7},
	} {
		if _, ok := NewPermissions(true, []Principal{p}, nil).Renew(alice, now); ok {
			t.Errorf("Renew accepted a caller whose account is %s, want a refusal", what)
		}
	}
}

// Nodes of two releases run together during an upgrade, and each must accept the other's tokens. Signatures are
// deterministic, so this release must issue the very text that 1.0.0-rc.1 has issued.
func TestTokensKeepTheirFormat(t *testing.T) {
	const released = "eyJhbGciOiJFZERTQSIsImtpZCI6Ik5IVVBtTDFaX1B5VWJhUmEifQ." +
		"eyJpc3MiOiJwaWVyIiwic3ViIjoiYWxpY2UiLCJhdWQiOlsicGllciJdLCJleHAiOjE4MDAwMDAwNjAsIm5iZiI6MTgwMDAwMDAwMCwia2lu" +
		"ZCI6InVzZXIiLCJncm91cHMiOlsiclx1MDAyNmQiXSwiZ2VuIjo0NjExNjg2MDE4NDI3Mzg3OTA1LCJwcm92aWRlciI6ImNvcnAiLCJwZ2Vu" +
		"IjoyLCJ4aWQiOiJ4IiwieG5hbWUiOiJBbGljZSIsInBhdCI6InAiLCJybyI6dHJ1ZSwiY2VydCI6dHJ1ZSwidXNlIjoiYWNjZXNzIiwiYWNj" +
		"ZXNzIjpbeyJ0eXBlIjoicmVwb3NpdG9yeSIsIm5hbWUiOiJ0ZWFtL2FwcCIsImFjdGlvbnMiOlsicHVsbCJdfV19.GYAwQC2rb67ND1D3CAa" +
		"TJOPX0_MsazUe2-s6BQEEMzOEKRsfoTeZgagT2TMQW0RapWIMLAo-aCxNdnlS98i7AQ"

	now := time.Unix(1_800_000_000, 0)
	scopes := []Scope{{"repository", "team/app", []string{"pull"}}}
	alice := Caller{
		Kind: KindUser, Name: "alice", Groups: []string{"r&d"}, Generation: 1<<62 + 1, Provider: "corp",
		ProviderGeneration: 2, ExternalID: "x", ExternalName: "Alice", PersonalToken: "p", ReadOnly: true, Certificate: true,
	}

	token, err := keys(t, 1).Issue(UseAccess, alice, scopes, now, time.Minute)
	if err != nil || token.Text != released {
		t.Errorf("Issue = %s, %v, want %s", token.Text, err, released)
	}

	alice.Scope = tokenScopeOf(scopes)
	if got, err := keys(t, 1).Verify(UseAccess, released, now); err != nil || !reflect.DeepEqual(got, alice) {
		t.Errorf("Verify of the released token = %+v, %v, want %+v", got, err, alice)
	}
}

// The token cache must store a copy of each token, so that it doesn't keep the request's whole form or header in
// memory.
func TestCachedTokensKeepNoRequest(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	k := keys(t, 1)
	token, err := k.Issue(UseAccess, AnonymousCaller(), nil, now, time.Minute)
	if err != nil {
		t.Fatal(err)
	}

	form := "refresh_token=" + token.Text + "&pad=" + strings.Repeat("x", 30_000)
	part := form[strings.Index(form, token.Text):][:len(token.Text)]
	if _, err := k.Verify(UseAccess, part, now); err != nil {
		t.Fatal(err)
	}

	if k.seen.Len() != 1 {
		t.Errorf("%d tokens are cached, want 1", k.seen.Len())
	}
	for _, text := range k.seen.Keys() {
		if unsafe.StringData(text) == unsafe.StringData(part) {
			t.Error("the cached token shares memory with the request's form, want a copy")
		}
	}
}

func TestNewKeysRejectsInvalidSeeds(t *testing.T) {
	for _, seeds := range [][][]byte{nil, {seed(1)[1:]}, {seed(1), nil}} {
		if _, err := NewKeys(seeds); err == nil {
			t.Errorf("NewKeys accepted the invalid seeds %x, want an error", seeds)
		}
	}
}

// A token is valid from its creation, less the tolerated clock difference, until it expires. It makes no difference
// whether the node has seen the token before.
func TestTokensAreAcceptedOnlyWhileValid(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	k := keys(t, 1)
	token, err := k.Issue(UseAccess, Caller{Kind: KindUser, Name: "alice"}, nil, now, time.Minute)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := k.Verify(UseAccess, token.Text, now); err != nil {
		t.Fatal(err)
	}

	for _, x := range []struct {
		at   time.Duration
		want error
	}{
		{-time.Hour, ErrTokenInvalid}, {-maxClockSkew - 1, ErrTokenInvalid}, {-maxClockSkew, nil}, {time.Minute - 1, nil},
		{time.Minute, ErrTokenExpired}, {time.Hour, ErrTokenExpired},
	} {
		for _, k := range []*Keys{k, keys(t, 1)} {
			if _, err := k.Verify(UseAccess, token.Text, now.Add(x.at)); !errors.Is(err, x.want) {
				t.Errorf("Verify %s after the token was issued = %v, want %v", x.at, err, x.want)
			}
		}
	}
}

// A token issued in exchange for another is signed with the same key, so dropping that key revokes both.
func TestDroppingAKeyRevokesDerivedTokens(t *testing.T) {
	now := time.Now()
	old, err := keys(t, 1).Issue(UseRefresh, Caller{Kind: KindUser, Name: "alice"}, nil, now, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	token, err := keys(t, 2, 1).ThatSigned(old.Text).Issue(UseAccess, Caller{Kind: KindUser, Name: "alice"}, nil, now,
		time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := keys(t, 2, 1).Verify(UseAccess, token.Text, now); err != nil {
		t.Errorf("Verify while the key is valid: %v, want success", err)
	}
	if _, err := keys(t, 2).Verify(UseAccess, token.Text, now); !errors.Is(err, ErrTokenInvalid) {
		t.Errorf("Verify after the key was dropped = %v, want ErrTokenInvalid", err)
	}
}

// Large tokens aren't cached, so that clients can't fill the memory with them.
func TestLargeTokensAreNotKept(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	k := keys(t, 1)
	var scopes []Scope
	for range maxScopes {
		scopes = append(scopes, Scope{"repository", strings.Repeat("a", 100), []string{"pull"}})
	}

	large, err := k.Issue(UseAccess, AnonymousCaller(), scopes, now, time.Minute)
	if err != nil {
		t.Fatal(err)
	}

	for range 2 {
		if c, err := k.Verify(UseAccess, large.Text, now); err != nil || c.Scope.Repositories[scopes[0].Name] != Pull {
			t.Errorf("Verify of a large token = %+v, %v, want the pull scope", c, err)
		}
	}
	if k.seen.Len() != 0 {
		t.Errorf("a token of %d bytes was cached, want large tokens left out", len(large.Text))
	}

	usual, err := k.Issue(UseAccess, AnonymousCaller(), scopes[:1], now, time.Minute)
	if _, verifyErr := k.Verify(UseAccess, usual.Text, now); err != nil || verifyErr != nil || k.seen.Len() != 1 {
		t.Errorf("a token of normal size wasn't cached (Issue: %v, Verify: %v)", err, verifyErr)
	}
}

// Forged and invalid tokens all get the same error.
func TestVerifyRejectsForgedTokens(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	k := keys(t, 1)
	alice := Caller{Kind: KindUser, Name: "alice"}
	good, _ := k.Issue(UseAccess, alice, nil, now, time.Minute)
	refresh, _ := k.Issue(UseRefresh, alice, nil, now, time.Hour)
	foreign, _ := keys(t, 2).Issue(UseAccess, alice, nil, now, time.Minute)
	early, _ := k.Issue(UseAccess, alice, nil, now.Add(time.Hour), time.Hour)
	parts := strings.Split(good.Text, ".")

	header := func(h map[string]string) string {
		b, _ := json.Marshal(h)
		return base64.RawURLEncoding.EncodeToString(b)
	}

	// forge signs the claims of a valid token, apart from one that gets another value, or is removed by nil.
	forge := func(algorithm jose.SignatureAlgorithm, key any, name string, value any) string {
		claims := map[string]any{
			"iss": Service, "aud": []string{Service}, "nbf": now.Unix(), "exp": good.Expiry.Unix(), "use": UseAccess,
		}
		claims[name] = value
		if value == nil {
			delete(claims, name)
		}
		return oidc.Sign(t, algorithm, key, map[string]any{"kid": k.signID}, claims)
	}

	if _, err := k.Verify(UseAccess, forge(jose.EdDSA, k.sign, "sub", "alice"), now); err != nil {
		t.Fatal(err)
	}

	swapped := forge(jose.HS256, []byte(k.sign.Public().(ed25519.PublicKey)), "sub", "alice")
	endless := forge(jose.EdDSA, k.sign, "exp", nil)
	audience := forge(jose.EdDSA, k.sign, "aud", []string{"other"})

	// The last character of a signature has four unused bits.
	last := len(good.Text) - 1
	unusedBits := good.Text[:last] + string(good.Text[last]+1)

	for what, text := range map[string]string{
		"empty": "", "garbage": "a.b.c", "a megabyte": strings.Repeat("a", 1<<20), "another cluster's": foreign.Text,
		"not yet valid":    early.Text,
		"another audience": audience, "refresh": refresh.Text, "truncated": good.Text[:len(good.Text)-2],
		"without signature": parts[0] + "." + parts[1] + ".",
		"alg none":          header(map[string]string{"alg": "none", "kid": k.signID}) + "." + parts[1] + ".",
		"alg swapped":       swapped, "without end": endless,
		"other payload": parts[0] + "." + base64.RawURLEncoding.EncodeToString([]byte(`{"sub":"root"}`)) + "." + parts[2],
		"padded":        good.Text + "=",

		"another issuer":    forge(jose.EdDSA, k.sign, "iss", "other"),
		"without beginning": forge(jose.EdDSA, k.sign, "nbf", nil),
		"unused bits":       unusedBits,
		"a line break":      parts[0] + ".\n" + parts[1] + "." + parts[2],
	} {
		if _, err := k.Verify(UseAccess, text, now); !errors.Is(err, ErrTokenInvalid) {
			t.Errorf("Verify of a forged token (%s) = %v, want ErrTokenInvalid", what, err)
		}
	}

	for _, k := range []*Keys{k, keys(t, 1)} { // a node that has seen the token, and one that hasn't
		if _, err := k.Verify(UseAccess, good.Text, good.Expiry); !errors.Is(err, ErrTokenExpired) {
			t.Errorf("Verify at the expiry time = %v, want ErrTokenExpired", err)
		}
	}

	if left := good.Expiry.Sub(good.Issued) - good.Lasts(); left != maxClockSkew {
		t.Errorf("the announced lifetime ends %s before the token expires, want %s", left, maxClockSkew)
	}

	if _, err := k.Verify(UseRefresh, good.Text, now); !errors.Is(err, ErrTokenInvalid) {
		t.Errorf("Verify of an access token as a refresh token = %v, want ErrTokenInvalid", err)
	}
	if c, err := k.Verify(UseRefresh, refresh.Text, now); err != nil || c.Name != "alice" {
		t.Errorf("Verify of a refresh token = %v, %v, want alice", c, err)
	}
}

func TestOnlyPermittedScopesAreGranted(t *testing.T) {
	d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser}},
		[]Grant{allow("alice", Pull, "a/*"), allow("alice", Delete, "a/b")})
	alice, _ := d.Active("alice", time.Now())
	asked, err := ParseScopes([]string{
		"repository:a/b:pull,push,push repository:x:pull", "repository:a/b:*", "registry:catalog:*",
		"repository:host:5000/a:pull", "strange:x:y", "cluster:this:admin",
	})
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, s := range d.FilterScopes(alice, asked) {
		got = append(got, s.String())
	}
	want := []string{"repository:a/b:pull", "repository:a/b:pull,delete", "registry:catalog:*"}
	if !slices.Equal(got, want) {
		t.Errorf("granted scopes = %q, want %q", got, want)
	}

	asked, err = ParseScopes([]string{
		strings.Repeat("registry:catalog:* ", 60), "repository:" + strings.Repeat("a/", 200) + "a:pull",
	})
	all := NewPermissions(true, nil, []Grant{allow(Anonymous, Pull, "**")})
	if got := all.FilterScopes(AnonymousCaller(), asked); err != nil || len(got) != 1 {
		t.Errorf("an anonymous caller gets %d scopes, %v, want 1", len(got), err)
	}

	root := Caller{Kind: KindUser, Name: "root"}
	chief := NewPermissions(true, nil, []Grant{allow("root", Admin, "**")})
	longest := strings.Repeat("a", maxPattern)
	asked, err = ParseScopes([]string{"strange:pier:admin registry:other:* strange:catalog:* registry:catalog:* " +
		"cluster:pier:admin repository:" + longest + ":pull repository:" + longest + "a:pull"})
	got = nil
	for _, s := range chief.FilterScopes(root, asked) {
		got = append(got, s.String())
	}
	if want := []string{"registry:catalog:*", "cluster:pier:admin", "repository:" + longest + ":pull"}; err != nil ||
		!slices.Equal(got, want) {
		t.Errorf("an administrator's scopes = %q, %v, want %q", got, err, want)
	}

	if got := chief.FilterScopes(root,
		[]Scope{{"strange", "catalog", []string{"*"}}, {"registry", "other", []string{"*"}}}); len(got) != 0 {
		t.Errorf("FilterScopes of unknown scopes = %v, want none", got)
	}

	l := tokenScopeOf([]Scope{{"strange", "catalog", []string{"*"}}, {"registry", "other", []string{"*"}}, {"strange",
		"pier", []string{"admin"}}, {"repository", "a", []string{"pull", "later"}}})
	if l.Catalog || l.Cluster || len(l.Repositories) != 1 || l.Repositories["a"] != Pull {
		t.Errorf("token scope built from mostly unknown scopes = %+v, want only pull on the repository a", l)
	}

	if _, err := ParseScopes([]string{strings.Repeat("repository:a:pull ", maxScopes)}); err != nil {
		t.Errorf("the maximum number of scopes was rejected: %v", err)
	}
	if _, err := ParseScopes([]string{strings.Repeat("repository:a:pull ", maxScopes+1)}); err == nil {
		t.Error("ParseScopes accepted more than maxScopes scopes, want an error")
	}
}

func TestParseScopesAcceptsOlderFormats(t *testing.T) {
	for text, want := range map[string]string{
		"repository(plugin):a/b:pull":                     "[repository:a/b:pull]",
		"repository%3Aa%2Fb%3Apull%2Cpush":                "[repository:a/b:pull,push]",
		"repository:a:pull,repository:b:push,pull":        "[repository:a:pull repository:b:push,pull]",
		"repository:/a/b/:pull":                           "[repository:a/b:pull]",
		"repository repository: :x:pull repository::pull": "[]",
		"openid repository:a:pull":                        "[repository:a:pull]",
	} {
		if got, err := ParseScopes([]string{text}); err != nil || fmt.Sprint(got) != want {
			t.Errorf("ParseScopes(%q) = %v, %v, want %s", text, got, err, want)
		}
	}
}

// Unknown actions of a scope are dropped, so that thousands of them cost little.
func TestUnknownScopeActionsAreDropped(t *testing.T) {
	var actions []string
	for i := range 10_000 {
		actions = append(actions, strconv.Itoa(i))
	}
	asked, err := ParseScopes([]string{"repository:a:push," + strings.Join(actions, ",") + ",pull,push"})
	if err != nil || len(asked) != 1 || !slices.Equal(asked[0].Actions, []string{"push", "pull"}) {
		t.Errorf("ParseScopes kept %d actions (error: %v), want only push and pull", len(asked[0].Actions), err)
	}
	d := NewPermissions(true, []Principal{{Name: "root", Kind: KindUser}}, []Grant{allow("root", Admin, Everything)})
	root, _ := d.Active("root", time.Now())
	if got := d.FilterScopes(root, []Scope{{"cluster", "made up", []string{"admin", "more"}}}); len(got) != 1 ||
		got[0].String() != ClusterScope().String() {
		t.Errorf("granted scopes = %v, want only the cluster scope", got)
	}
}

// Even the largest token that can be issued is accepted.
func TestLargestPossibleTokenIsAccepted(t *testing.T) {
	var asked []Scope
	for i := range maxScopes {
		asked = append(asked, Scope{"repository", strings.Repeat("a", maxPattern-2) + strconv.Itoa(10+i), []string{"*"}})
	}

	var groups []string
	for range maxTokenGroups {
		groups = append(groups, strings.Repeat("g", maxTokenGroupBytes/maxTokenGroups))
	}

	d := NewPermissions(true, []Principal{{Name: "root", Kind: KindUser}}, []Grant{allow("root", Admin, Everything)})
	root := Caller{Kind: KindUser, Name: "root", Provider: strings.Repeat("p",
		maxName), ProviderGeneration: 1 << 62, Generation: 1 << 62, Groups: groups}
	k, now := keys(t, 1), time.Unix(1_000_000, 0)

	token, err := k.Issue(UseAccess, root, d.FilterScopes(root, asked), now, time.Minute)
	if err != nil {
		t.Fatal(err)
	}

	c, err := k.Verify(UseAccess, token.Text, now)
	if err != nil || len(c.Scope.Repositories) != maxScopes {
		t.Errorf("Verify of a token of %d bytes for %d repositories: %v, want success with all repositories",
			len(token.Text), maxScopes, err)
	}
}

func FuzzScope(f *testing.F) {
	f.Add("repository:a/b:pull,push registry:catalog:*")
	f.Fuzz(func(t *testing.T, text string) {
		scopes, err := ParseScopes([]string{text})
		if err != nil {
			return
		}
		d := NewPermissions(true, nil, []Grant{allow(Anonymous, Pull, "public/**")})
		for _, s := range d.FilterScopes(AnonymousCaller(), scopes) {
			if s.Type == "repository" && (!strings.HasPrefix(s.Name, "public/") || !slices.Equal(s.Actions, []string{"pull"})) {
				t.Errorf("%q was granted for %q, want only pull below public/", s, text)
			}
		}
	})
}

func FuzzToken(f *testing.F) {
	k, err := NewKeys([][]byte{seed(1)})
	if err != nil {
		f.Fatal(err)
	}

	now := time.Unix(1_000_000, 0)
	good, err := k.Issue(UseAccess, Caller{Kind: KindUser, Name: "alice"}, nil, now, time.Minute)
	if err != nil {
		f.Fatal(err)
	}

	f.Add(good.Text)
	f.Fuzz(func(t *testing.T, text string) {
		c, err := k.Verify(UseAccess, text, now)
		if err != nil {
			return
		}

		// Each process of the fuzzer signs a token of its own, so check the signature and not the text.
		parts := strings.Split(text, ".")
		signature, err := base64.RawURLEncoding.DecodeString(parts[len(parts)-1])
		if err != nil ||
			!ed25519.Verify(k.sign.Public().(ed25519.PublicKey), []byte(strings.Join(parts[:len(parts)-1], ".")), signature) {
			t.Errorf("%q was accepted as a token of %+v without a valid signature", text, c)
		}
	})
}

// BenchmarkVerify measures the verification of a new token and of a cached one, including the lookup of the caller's
// current permissions.
func BenchmarkVerify(b *testing.B) {
	now := time.Unix(1_000_000, 0)
	k := keys(b, 1)
	d := permissionsForManyUsers(10_000, populations["own"])
	c, _ := d.Active("user5", now)
	token, err := k.Issue(UseAccess, c, []Scope{{"repository", "team/app", []string{"pull"}}}, now, time.Minute)
	if err != nil {
		b.Fatal(err)
	}

	check := func(b *testing.B) {
		c, err := k.Verify(UseAccess, token.Text, now)
		if _, ok := d.Renew(c, now); err != nil || !ok {
			b.Fatalf("Verify = %v and Renew = %v, want nil and true", err, ok)
		}
	}

	b.Run("first", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			k.seen.Purge()
			check(b)
		}
	})

	b.Run("again", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			check(b)
		}
	})
}

func TestClientsAreToldToRenewBeforeAFastClockExpiresTheToken(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{
		5 * time.Minute: 4*time.Minute + 30*time.Second, 20 * time.Second: 10 * time.Second,
	} {
		issued := time.Unix(1_000_000, 0)
		if got := (Token{Issued: issued, Expiry: issued.Add(ttl)}).Lasts(); got != want {
			t.Errorf("a token for %v is announced with %v, want %v", ttl, got, want)
		}
	}
}

func TestOnlyASessionKnowsWhenItBegan(t *testing.T) {
	k, now := keys(t, 1), time.Unix(1_000_000, 0)

	for use, want := range map[Use]time.Time{UseSession: now, UseRefresh: {}, UseAccess: {}} {
		token, err := k.Issue(use, Caller{Kind: KindUser, Name: "alice"}, nil, now, time.Hour)
		if err != nil {
			t.Fatal(err)
		}

		if caller, err := k.Verify(use, token.Text, now); err != nil || !caller.SessionStart.Equal(want) {
			t.Errorf("the session of a token for %s began at %v (%v), want %v", use, caller.SessionStart, err, want)
		}
	}
}
