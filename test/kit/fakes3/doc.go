// Package fakes3 runs gofakes3 on in-memory networks, behind gateways that can delay, repeat and refuse requests.
package fakes3
