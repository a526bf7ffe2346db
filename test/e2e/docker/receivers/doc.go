// Package receivers tests that Pier's webhooks work with a real receiver, the program in Debian's webhook package.
// Start reading at TestDebianWebhookChecksTheSignature in webhook_test.go.
//
// The test has the build tag e2e, like the other tests that need installed programs.
package receivers
