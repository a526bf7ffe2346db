// Package lockout keeps Pier from locking an account at another server. Directories and registries lock an account
// after a few wrong passwords, and the parallel requests of a single push would be enough for that. Start with [Guard].
package lockout
