// Package oidc runs an OpenID Connect issuer for tests, based on the mockoidc library. A test can make the issuer
// unreachable or slow, override its responses, and rotate its signing key.
//
// Start with [Serve] for the in-memory network, or [New] for real sockets. A [Company] instead has users who can
// leave, and rotates their refresh tokens.
package oidc
