package sso

import (
	"errors"

	"pier/api/client"
)

// checkOIDC validates the settings of an OpenID provider. The result is meant for errors.Join, and may contain nils.
func checkOIDC(cfg client.OIDC) []error {
	issuer := Issuer{URL: cfg.Issuer, CA: cfg.CA, Insecure: cfg.Insecure}
	errs := []error{issuer.Validate()}

	if cfg.ClientID == "" {
		errs = append(errs, errors.New("a client ID is needed: the name under which the provider knows Pier"))
	}

	return append(errs, checkMapping(cfg.Map, cfg.Prefix)...)
}
