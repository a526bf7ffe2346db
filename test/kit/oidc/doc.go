// Package oidc runs a real OIDC issuer on 127.0.0.1 for tests. A test can make it unreachable or slow, replace its
// answers, and change its key.
package oidc
