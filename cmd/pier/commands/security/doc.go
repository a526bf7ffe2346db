// Package security implements the commands that check signatures and vulnerabilities: signer, verify, scan and find.
// Most commands are in a file of the same name, together with their effects and shell completions.
package security
