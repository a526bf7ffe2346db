// Package testca is a throwaway certificate authority for tests. Create one with [NewCA], and issue certificates with
// [Pair.Sign]. It is independent of the CAs that Pier itself runs, whose tests don't need it.
package testca
