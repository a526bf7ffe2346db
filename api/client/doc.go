// Package client declares the calls and types of the admin API, and provides a Client that makes those calls over a
// node's control socket or its URL. The server routes and authorizes requests with the same declarations.
//
// Start with Call in call.go and Client in client.go. Authentication is in login.go, and registry.go pushes and pulls
// through the OCI distribution API. Most other files declare the calls for one kind of object.
//
// The comments on calls, types and fields are published in the OpenAPI document and in docs/reference/api.md. They are
// therefore written for users of the HTTP API, and refer to other fields by their JSON names. After changing one, run:
//
//	go test ./api/admin -run OpenAPI -update
//
// The package contains no cluster logic, and the only Pier packages that it imports are under internal.
package client
