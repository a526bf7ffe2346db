// Package server implements the commands that set up, run, configure and back up a registry: dev, init, serve, apply,
// backup and restore. Most commands are in a file of the same name, together with their effects and shell completions.
package server
