// Package reload keeps a value up to date that can change while a node runs, such as a certificate in a file. A new
// value that is unusable is reported, and the previous one stays in use.
package reload
