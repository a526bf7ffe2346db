// Package setup implements the commands that prepare a machine to pull from Pier: setup, ca and kubelet-credentials.
// Most commands are in a file of the same name, together with their effects and shell completions.
package setup
