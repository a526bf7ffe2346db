package auth

import (
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"pier/internal/cache"
)

// Keys.Verify returns these errors. Both result in a 401, but ErrTokenExpired tells the client to request a new token.
var (
	ErrTokenInvalid = errors.New("the token is invalid")
	ErrTokenExpired = errors.New("the token has expired")
)

// Service is the value of the issuer and audience claims in every token that Pier issues.
const Service = "pier"

const (
	// maxToken is the maximum size of a token in bytes. It allows for maxScopes scopes with the longest possible names.
	maxToken = 32 << 10
	// maxCachedTokenSize is the size in bytes above which a token isn't cached. Most tokens are smaller than 1 KiB.
	maxCachedTokenSize = 2 << 10
	// maxClockSkew is the largest difference between the nodes' clocks that is tolerated.
	maxClockSkew = 30 * time.Second
)

// Use is the purpose of a token. A token is accepted only for the purpose for which it was issued.
type Use string

const (
	// UseAccess marks a bearer token, which authorizes API requests within its scopes.
	UseAccess Use = "access"
	// UseRefresh marks a token that a client presents instead of a password to get access tokens.
	UseRefresh Use = "refresh"
	// UseSession marks the token in the session cookie of the web UI.
	UseSession Use = "session"
)

// maxCached is how many verified tokens a node caches. The cache of client certificates has the same size.
const maxCached = 4096

// Keys signs and verifies the cluster's tokens, which are JWTs with Ed25519 signatures. The newest key signs and all
// keys verify, so keys can be rotated without interrupting clients. Keys is safe for concurrent use.
type Keys struct {
	sign   ed25519.PrivateKey
	signID string
	// all holds every key, including the signing key, by its key ID.
	all map[string]ed25519.PrivateKey
	// seen caches the claims of tokens whose signatures have been verified.
	seen cache.LRU[string, *claims]
}

// NewKeys derives token keys from seeds, one for each of the cluster's secrets, newest first. It returns an error if
// there are no seeds, or if a seed isn't 32 bytes long.
func NewKeys(seeds [][]byte) (*Keys, error) {
	if len(seeds) == 0 {
		return nil, errors.New("there is no key to sign tokens with")
	}

	k := &Keys{all: make(map[string]ed25519.PrivateKey, len(seeds)), seen: cache.New[string, *claims](maxCached)}
	for i, seed := range seeds {
		if len(seed) != ed25519.SeedSize {
			return nil, fmt.Errorf("a token key's seed has %d bytes, not %d", len(seed), ed25519.SeedSize)
		}

		key := ed25519.NewKeyFromSeed(seed)
		sum := sha256.Sum256(key.Public().(ed25519.PublicKey))
		id := base64.RawURLEncoding.EncodeToString(sum[:12])

		k.all[id] = key
		if i == 0 {
			k.sign = key
			k.signID = id
		}
	}

	return k, nil
}

// claims is the payload of a token. Its Subject is the caller's name, and is empty for an anonymous caller. Expiry and
// NotBefore are Unix times in seconds.
type claims struct {
	Issuer    string   `json:"iss"`
	Subject   string   `json:"sub,omitempty"`
	Audience  []string `json:"aud"`
	Expiry    int64    `json:"exp"`
	NotBefore int64    `json:"nbf"`
	Caller
	Use    Use     `json:"use"`
	Access []Scope `json:"access,omitempty"`
}

// Token is a signed token together with its validity period.
type Token struct {
	Text           string
	Issued, Expiry time.Time
}

// Lasts returns the lifetime to announce to the client. It is shorter than the real lifetime, so that the client
// requests a new token before a node with a fast clock starts rejecting this one.
func (t Token) Lasts() time.Duration {
	ttl := t.Expiry.Sub(t.Issued)
	return ttl - min(maxClockSkew, ttl/2)
}

// Issue creates a token for the caller that is valid for ttl from now. Pass scopes only for an access token. Issue
// returns an error only if encoding or signing fails.
func (k *Keys) Issue(use Use, caller Caller, scopes []Scope, now time.Time, ttl time.Duration) (Token, error) {
	issued := now.Truncate(time.Second)
	expiry := issued.Add(ttl)

	// The groups of a local account are looked up on every request, so the token doesn't need to carry them.
	if caller.Provider == "" {
		caller.Groups = nil
	}
	caller.Groups = boundGroups(caller.Groups)

	text, err := k.encode(claims{
		Issuer:    Service,
		Subject:   caller.Name,
		Audience:  []string{Service},
		Expiry:    expiry.Unix(),
		NotBefore: issued.Unix(),
		Caller:    caller,
		Use:       use,
		Access:    scopes,
	})
	if err != nil {
		return Token{}, err
	}

	return Token{Text: text, Issued: issued, Expiry: expiry}, nil
}

// encode signs a payload, and returns the text of the token.
func (k *Keys) encode(payload claims) (string, error) {
	data, err := json.Marshal(payload)
	if err != nil {
		return "", err
	}

	key := jose.JSONWebKey{Key: k.sign, KeyID: k.signID}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, nil)
	if err != nil {
		return "", err
	}

	token, err := signer.Sign(data)
	if err != nil {
		return "", err
	}
	return token.CompactSerialize()
}

// decode splits a token into its parts, and returns the ID of its key. It checks the algorithm, but not the signature.
func decode(text string) (token *jose.JSONWebSignature, keyID string, err error) {
	token, err = jose.ParseSignedCompact(text, []jose.SignatureAlgorithm{jose.EdDSA})
	if err != nil {
		return nil, "", err
	}

	return token, token.Signatures[0].Protected.KeyID, nil
}

// ThatSigned finds the key that signed the token in text, and returns a copy of k that signs with the same key. When
// that key is dropped, tokens issued by the copy become invalid along with the original token. If text isn't a token
// that names a known key, ThatSigned returns k. It doesn't verify the token.
func (k *Keys) ThatSigned(text string) *Keys {
	_, id, err := decode(text)
	key, isKnown := k.all[id]
	if err != nil || !isKnown {
		return k
	}

	return &Keys{sign: key, signID: id, all: k.all, seen: k.seen}
}

// Verify checks a token, and returns the caller as it was when the token was issued. Use [Permissions.Renew] to bring
// the caller up to date. For an access token, the returned caller is restricted to the token's scopes. Signature checks
// are cached, but the token's use and validity period are checked on every call.
//
// The error is ErrTokenExpired or ErrTokenInvalid. A nil *Keys rejects every token.
func (k *Keys) Verify(use Use, text string, now time.Time) (Caller, error) {
	if k == nil || len(text) > maxToken {
		return Caller{}, ErrTokenInvalid
	}

	payload, err := k.parseCached(text)
	if err != nil {
		return Caller{}, err
	}

	notYetValid := now.Add(maxClockSkew).Before(time.Unix(payload.NotBefore, 0))
	if payload.Use != use || notYetValid {
		return Caller{}, ErrTokenInvalid
	}

	// The expiry needs no allowance for clock skew, because Token.Lasts makes clients renew early.
	if !now.Before(time.Unix(payload.Expiry, 0)) {
		return Caller{}, ErrTokenExpired
	}

	return payload.Caller, nil
}

func (k *Keys) parseCached(text string) (*claims, error) {
	if payload, ok := k.seen.Get(text); ok {
		return payload, nil
	}

	payload, err := k.parse(text)
	if err != nil {
		return nil, err
	}

	if len(text) <= maxCachedTokenSize {
		// text may be a substring of a large form. Clone it, or the cache would keep the whole form in memory.
		k.seen.Add(strings.Clone(text), payload)
	}

	return payload, nil
}

// parse verifies a token's signature, issuer and audience, and fills in the fields of Caller that JSON doesn't carry.
// Its error hides the exact reason, which would only help someone who is forging tokens.
func (k *Keys) parse(text string) (*claims, error) {
	token, id, err := decode(text)
	key, isKnown := k.all[id]
	if err != nil || !isKnown || !isSignedBy(key, text, token.Signatures[0].Signature) {
		return nil, ErrTokenInvalid
	}

	var payload claims
	if err := json.Unmarshal(token.UnsafePayloadWithoutVerification(), &payload); err != nil {
		return nil, ErrTokenInvalid
	}

	isForPier := payload.Issuer == Service && slices.Contains(payload.Audience, Service)
	hasPeriod := payload.NotBefore != 0 && payload.Expiry != 0
	if !isForPier || !hasPeriod {
		return nil, ErrTokenInvalid
	}

	payload.Name = payload.Subject
	if payload.Use == UseRefresh || payload.Use == UseSession {
		payload.Until = time.Unix(payload.Expiry, 0)
		// Version 1.0.0-rc.1 numbers no sessions, but its users must be able to log out after the upgrade.
		payload.Session = cmp.Or(payload.Session, firstSessionOf(payload.NotBefore))
	} else {
		payload.Scope = tokenScopeOf(payload.Access)
		payload.Access = nil
	}

	if payload.Use == UseSession {
		payload.SessionStart = time.Unix(payload.NotBefore, 0)
	}

	return &payload, nil
}

// isSignedBy checks the signature against the exact text of a token. The Verify method of go-jose 4.1 encodes the token
// anew, which is slower, and accepts any spelling that its lenient base64 decoder has read.
func isSignedBy(key ed25519.PrivateKey, text string, signature []byte) bool {
	signed, isCanonical := strings.CutSuffix(text, "."+base64.RawURLEncoding.EncodeToString(signature))
	return isCanonical && ed25519.Verify(key.Public().(ed25519.PublicKey), []byte(signed), signature)
}
