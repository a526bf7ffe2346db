// Package images implements the commands that list, delete and restore images, and that manage their policies: repo,
// tag, rm, trash, policy, gc, du, why, in-use and inspect. Most commands are in a file of the same name, together with
// their effects and shell completions.
package images
