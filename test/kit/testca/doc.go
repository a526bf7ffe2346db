// Package testca provides throwaway certificate authorities (CAs) for tests. Start reading at [NewCA], which creates a
// CA, and then [Pair.Sign], which issues certificates.
//
// The package is independent of the CAs that Pier itself runs, and isn't needed to test them.
package testca
