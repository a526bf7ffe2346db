// Package access implements the commands that manage accounts and permissions, and that log in: user, group, robot,
// access, provider, whoami, login, logout and token. Most commands are in a file of the same name, together with their
// effects and shell completions.
package access
