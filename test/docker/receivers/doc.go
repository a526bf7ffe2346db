// Package receivers tests that Pier's webhooks work with a real receiver, the program in Debian's webhook package. The
// test is in webhook_test.go. It has the build tag docker, like the other tests that need installed programs.
package receivers
