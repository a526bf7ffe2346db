// Package spelling finds the name that a user probably meant to type. Start with [Closest].
package spelling
