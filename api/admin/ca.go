package admin

import (
	"context"

	"pier/api/certs"
	"pier/api/client"
)

// caRoutes returns the route that serves the certificate of the cluster's own certificate authority.
func caRoutes(load func() (*certs.CA, error)) []route {
	getCA := func(context.Context) (client.CA, error) {
		ca, err := load()
		if err != nil {
			return client.CA{}, err
		}
		return client.CA{PEM: string(ca.PEM()), Fingerprint: ca.Fingerprint()}, nil
	}
	return []route{callRoute(client.GetCA, get(getCA))}
}
