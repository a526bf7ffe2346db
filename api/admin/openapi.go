package admin

import (
	_ "embed"
	"net/http"

	"pier/api/client"
	"pier/api/request"
)

// OpenAPI describes the admin API in OpenAPI 3.1. `go test ./api/admin -run OpenAPI -update` writes it from the routes
// and from the declarations in package client.
//
//go:embed openapi.json
var OpenAPI string

// openAPIRoute serves OpenAPI without a login, since it says nothing about this registry.
func openAPIRoute() route {
	serve := func(_ *Admin, w http.ResponseWriter, _ *http.Request) error {
		request.Of(w).Object.Action = client.Prefix + client.PathOpenAPI
		return request.WriteBody(w, "application/json", []byte(OpenAPI))
	}
	return route{method: http.MethodGet, path: client.PathOpenAPI, serve: serve}
}
