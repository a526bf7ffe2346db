// Package testca makes keys and certificates for tests, and signs them by a CA of the test. It knows nothing of Pier:
// tests of Pier's own CAs use those.
package testca
