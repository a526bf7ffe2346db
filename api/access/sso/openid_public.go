package sso

import (
	"errors"
	"slices"
	"strings"

	"pier/api/client"
)

// publicIssuers are the well-known OpenID issuers at which anyone can create an account.
var publicIssuers = []string{
	googleIssuer,
	"https://appleid.apple.com",
	"https://codeberg.org",
	"https://gitea.com",
	"https://gitlab.com",
	"https://huggingface.co",
	"https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0", // personal Microsoft accounts
}

// CheckAdmission returns an error if a provider would let strangers log in, who would then have all the permissions of
// "authenticated". It isn't part of Check, because earlier versions have stored such settings.
func CheckAdmission(p client.Provider) error {
	isPublic := p.OIDC != nil && slices.Contains(publicIssuers, strings.TrimSuffix(p.OIDC.Issuer, "/"))
	if isPublic && len(p.RequireGroups) == 0 {
		return errors.New("anyone can create an account at this issuer, so add --require-group; " +
			"for Google Workspace, add --groups-claim hd --require-group YOUR-DOMAIN")
	}
	return nil
}
