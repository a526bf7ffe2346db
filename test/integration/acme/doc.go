// Package acme tests Pier's ACME client against Pebble, the test server of Let's Encrypt. Pebble runs inside the test
// process, but its orders, challenges and short-lived certificates are real. Start reading at [Start].
//
// For Pebble, every host name resolves to 127.0.0.1, where a [Forwarder] distributes the challenge requests among the
// nodes that the test chooses. Pebble opens real sockets, so the tests run on the real clock.
package acme
