package auth

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	lru "github.com/hashicorp/golang-lru/v2"
)

// Token errors. Both lead to a 401. ErrTokenExpired tells the client to request a new token.
var (
	ErrTokenInvalid = errors.New("the token is invalid")
	ErrTokenExpired = errors.New("the token has expired")
)

// Service is the issuer and the audience of all tokens.
const Service = "pier"

const (
	maxToken           = 32 << 10         // enough for the most scopes with the longest names
	maxCachedTokenSize = 2 << 10          // larger tokens aren't cached; most have less than 1 KiB
	maxClockSkew       = 30 * time.Second // tolerated difference between the nodes' clocks
)

// Use is the purpose of a token. A token is accepted only for its purpose.
type Use string

// The uses of tokens.
const (
	UseAccess  Use = "access"  // requests within the token's scopes
	UseRefresh Use = "refresh" // token requests, in place of a password
	UseSession Use = "session" // the web pages
)

// maxCached is how many verified tokens a node caches, and also how many verified client certificates.
const maxCached = 4096

// Keys are the cluster's token keys. The first key signs, and all keys verify, so that keys can be replaced without
// an interruption. Keys are safe for concurrent use.
type Keys struct {
	sign   ed25519.PrivateKey
	signID string
	all    map[string]ed25519.PrivateKey // by ID
	seen   *lru.Cache[string, *claims]   // tokens with a valid signature
}

// NewKeys derives keys from 32-byte seeds, one for each secret of the cluster, the newest first.
func NewKeys(seeds [][]byte) (*Keys, error) {
	if len(seeds) == 0 {
		return nil, errors.New("there is no key to sign tokens with")
	}

	seen, err := lru.New[string, *claims](maxCached)
	if err != nil {
		return nil, err
	}

	k := &Keys{all: make(map[string]ed25519.PrivateKey, len(seeds)), seen: seen}
	for _, seed := range seeds {
		if len(seed) != ed25519.SeedSize {
			return nil, fmt.Errorf("a token key's seed has %d bytes, not %d", len(seed), ed25519.SeedSize)
		}
		key := ed25519.NewKeyFromSeed(seed)
		sum := sha256.Sum256(key.Public().(ed25519.PublicKey))
		id := base64.RawURLEncoding.EncodeToString(sum[:12])
		if k.sign == nil {
			k.sign, k.signID = key, id
		}
		k.all[id] = key
	}
	return k, nil
}

// claims are the contents of a token. Subject is empty for an anonymous caller.
type claims struct {
	jwt.RegisteredClaims
	Caller
	Use    Use     `json:"use"`
	Access []Scope `json:"access,omitempty"`
}

// Token is a signed token.
type Token struct {
	Text           string
	Issued, Expiry time.Time
}

// Lasts returns the lifetime to announce to the client. It is shorter than the real one, so that the client requests
// a new token before a node with a fast clock rejects this one.
func (t Token) Lasts() time.Duration {
	life := t.Expiry.Sub(t.Issued)
	return life - min(maxClockSkew, life/2)
}

// Issue signs a token. Only an access token has scopes.
func (k *Keys) Issue(use Use, c Caller, scopes []Scope, now time.Time, life time.Duration) (Token, error) {
	now = now.Truncate(time.Second)
	t := Token{Issued: now, Expiry: now.Add(life)}
	if c.Provider == "" {
		c.Groups = nil // the permissions have them
	}
	c.Groups = boundGroups(c.Groups)
	token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, &claims{
		RegisteredClaims: jwt.RegisteredClaims{
			Issuer: Service, Subject: c.Name, Audience: jwt.ClaimStrings{Service},
			NotBefore: jwt.NewNumericDate(now), ExpiresAt: jwt.NewNumericDate(t.Expiry),
		},
		Caller: c, Use: use, Access: scopes,
	})
	// Clients send the token with every request, so it has no unused fields.
	token.Header["kid"] = k.signID
	delete(token.Header, "typ")
	var err error
	t.Text, err = token.SignedString(k.sign)
	return t, err
}

// ThatSigned returns Keys that sign with the same key as the given token. So their tokens become invalid when that key
// is dropped. If text is not a token with a known key, it returns k.
func (k *Keys) ThatSigned(text string) *Keys {
	t, _, err := jwt.NewParser().ParseUnverified(text, &claims{})
	if err != nil {
		return k
	}
	id, _ := t.Header["kid"].(string)
	if key, ok := k.all[id]; ok {
		return &Keys{sign: key, signID: id, all: k.all, seen: k.seen}
	}
	return k
}

// Verify returns the caller of a token as it was when the token was issued. The caller of an access token is limited to
// the token's scopes. Verify checks the use and the times with each call. It caches the results of the other checks.
// Nil Keys reject all tokens. The error is ErrTokenExpired or ErrTokenInvalid.
func (k *Keys) Verify(use Use, text string, now time.Time) (Caller, error) {
	if k == nil || len(text) > maxToken {
		return Caller{}, ErrTokenInvalid
	}
	cl, ok := k.seen.Get(text)
	if !ok {
		var err error
		if cl, err = k.parse(text, now); err != nil {
			return Caller{}, err
		}
		if len(text) <= maxCachedTokenSize {
			k.seen.Add(strings.Clone(text), cl) // text may be a part of a long form, which would stay in memory
		}
	}
	switch {
	case cl.Use != use || now.Add(maxClockSkew).Before(cl.NotBefore.Time):
		return Caller{}, ErrTokenInvalid
	case !now.Before(cl.ExpiresAt.Time): // no slack here: Lasts already accounts for it
		return Caller{}, ErrTokenExpired
	}
	return cl.Caller, nil
}

func (k *Keys) parse(text string, now time.Time) (*claims, error) {
	var cl claims
	_, err := jwt.ParseWithClaims(text, &cl, k.verificationKey,
		jwt.WithValidMethods([]string{jwt.SigningMethodEdDSA.Alg()}), jwt.WithIssuer(Service), jwt.WithAudience(Service),
		jwt.WithExpirationRequired(), jwt.WithNotBeforeRequired(), jwt.WithLeeway(maxClockSkew), jwt.WithStrictDecoding(),
		jwt.WithTimeFunc(func() time.Time { return now }))
	if errors.Is(err, jwt.ErrTokenExpired) {
		return nil, ErrTokenExpired
	}
	if err != nil {
		return nil, ErrTokenInvalid // the reason would only help a forger
	}
	cl.Name = cl.Subject
	if cl.Use == UseRefresh || cl.Use == UseSession {
		cl.Until = cl.ExpiresAt.Time
	} else {
		cl.Scope, cl.Access = tokenScopeOf(cl.Access), nil
	}
	return &cl, nil
}

func (k *Keys) verificationKey(t *jwt.Token) (any, error) {
	id, _ := t.Header["kid"].(string)
	key, ok := k.all[id]
	if !ok {
		return nil, ErrTokenInvalid
	}
	return key.Public(), nil
}
