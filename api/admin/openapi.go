package admin

import (
	_ "embed"
	"net/http"

	"pier/api/client"
	"pier/api/request"
)

// OpenAPI is the OpenAPI 3.1 description of the admin API, in JSON. It is generated from the routes and from the
// declarations in package client by `go test ./api/admin -run OpenAPI -update`.
//
//go:embed openapi.json
var OpenAPI string

// openAPIRoute serves the OpenAPI document. It needs no authentication, since it reveals nothing about this registry.
func openAPIRoute() route {
	serve := func(_ *Admin, w http.ResponseWriter, _ *http.Request) error {
		request.Of(w).Object.Action = client.Prefix + client.PathOpenAPI
		return request.WriteBody(w, "application/json", []byte(OpenAPI))
	}
	return route{method: http.MethodGet, path: client.PathOpenAPI, serve: serve}
}
