// Package harbor has everything that Pier knows about the API of Harbor 2. It only reads, and never requests a
// manifest.
//
// FindListing gives `pier import` the push times and the untagged images. Translate turns Harbor's configuration into
// files for `pier apply`, and is the place to start reading. One rule decides every doubtful case there: the files
// leave out what could grant more or delete more than Harbor did, and a comment says so. What collides with Pier's own
// images or configuration goes into separate files.
package harbor
