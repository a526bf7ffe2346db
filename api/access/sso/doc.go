// Package sso authenticates callers through external identity providers. It verifies ID tokens from OpenID Connect
// issuers, and checks passwords against LDAP directories.
//
// For ID tokens, start reading at [Issuers.Verify]. [Provider.Person] turns the verified claims into a user, and
// [Rule.Admits] decides whether they belong to a trusted CI job. For LDAP, start at [Providers.Check].
//
// The package contacts only systems that an administrator has configured. It learns from them who the caller is, which
// groups the caller belongs to, and when the login expires; package auth decides what the caller may do. Outgoing
// requests are limited: a flood of tokens causes only an occasional request to their issuer, and the package backs off
// for a few seconds from a directory that doesn't respond.
//
// The package stores and logs nothing. Its errors never contain a token, authorization code, password or secret.
package sso
