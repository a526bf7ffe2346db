// Package events implements the commands that report what has happened in the registry: webhook, events and audit. Most
// commands are in a file of the same name, together with their effects and shell completions.
package events
