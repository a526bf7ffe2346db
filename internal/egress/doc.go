// Package egress makes outgoing HTTP connections to servers that an administrator has configured, such as upstream
// registries and webhook receivers. It protects against server-side request forgery (SSRF): such a server can't use
// redirects or DNS to steer a node to an internal address. Start reading at NewTransport.
package egress
