package ui

import (
	"net/url"

	"pier/api/client"
)

// parseMembers reads a form that adds members to a group or removes them.
func parseMembers(form url.Values) client.MembersRequest {
	return client.MembersRequest{Group: form.Get("group"), Members: splitNames(form.Get("members"))}
}
