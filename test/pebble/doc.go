// Package pebble runs Pebble, Let's Encrypt's test server, in the test process, and tests Pier against it: real orders,
// challenges over real connections, and real but short-lived certificates.
//
// The server reaches every host name at one address. From there its challenge requests are forwarded to the nodes that
// a test chooses, in turn. Pebble opens its own sockets, so the tests run on the real clock.
package pebble
