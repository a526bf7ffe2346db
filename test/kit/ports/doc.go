// Package ports reserves TCP ports on 127.0.0.1 for tests. Finding a free port and using it later isn't enough, because
// two tests may find the same one. A reserved port goes to no other test, in this process or another, even while the
// node that uses it is down.
//
// Tests call [Address], and programs use a [Claim]. A server that can listen on port 0 and never restarts needs
// neither. The package imports no other Pier package.
package ports
