// Package egress makes the HTTP connections to servers that an administrator names, such as upstreams and the receivers
// of webhooks. It keeps those servers from leading a node to inside addresses.
package egress
