// Command release packages the binaries that `make cross` builds. It writes archives, deb and rpm packages, the
// container image, the Helm chart, SBOMs and checksums. `make release` runs it in the root of the repository. Start
// reading at run, in main.go.
//
// The output is reproducible: it depends only on the input files and the flags, because all files get the same
// timestamp and fixed owners and modes. The command doesn't compile, sign or publish anything, and it needs no
// container engine.
package main
