// Command release packs the binaries of `make cross` into the files of a release. `make release` runs it in the root of
// the repository.
//
// Its output depends only on its input files and its flags: all files get the same time, and fixed owners and modes.
// It doesn't compile, sign or publish, and it needs no container engine.
package main
