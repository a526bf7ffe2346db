// Package receivers sends webhooks to a real program, Debian's webhook. Its tests need the build tag docker, as those
// of the clients do.
package receivers
