// Package mirror implements the commands that copy images from and to other places: upstream, import and export. Most
// commands are in a file of the same name, together with their effects and shell completions.
package mirror
