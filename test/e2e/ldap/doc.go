// Package ldap tests LDAP logins against a real OpenLDAP server, Debian's slapd. Each test calls [Start] to get its own
// server on the loopback interface, with TLS and its own CA. The test can then change entries and make the server fail.
// TestActiveDirectory uses Debian's Samba instead, and needs root.
//
// The tests have the build tag e2e, so that `go test ./...` needs nothing but Go. They fail if slapd isn't installed,
// and never use a server that is already running.
package ldap
