package ui

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/internal/pattern"
)

func parseGrant(form url.Values) client.Grant {
	return client.Grant{
		Subject: strings.TrimSpace(form.Get("subject")),
		Right:   form.Get("right"),
		Pattern: form.Get("pattern"),
	}
}

// addGrant adds a grant and leads to the subject's page, which points out misspelled names.
func (p accessPages) addGrant(w http.ResponseWriter, r *http.Request) error {
	grant := parseGrant(r.PostForm)
	if _, err := admin.CallFromPage(p.admin, request.Of(w), r, client.AddGrant, grant); err != nil {
		return err
	}

	r.PostForm.Set("to", "/-/access/"+url.PathEscape(grant.Subject))
	return nil
}

// grantableRights returns the permissions that the visitor can grant to a subject.
func grantableRights(s *httpguard.Session, snapshot *httpguard.Snapshot, subject html.Subject) []string {
	return slices.DeleteFunc(offeredRights(s.IsAdmin() && subject.Namespace == ""), func(name string) bool {
		right, _ := auth.ParseRight(name)

		sample := auth.Grant{Subject: subject.Name, Right: right, Pattern: "team/**"}
		if right.IsClusterWide() {
			sample.Pattern = pattern.All
		}

		exceedsLimits := snapshot.CheckOwnersGrant(fsm.Grant{Subject: subject.Name, Right: name}) != nil
		return sample.Validate() != nil || (exceedsLimits && !s.IsAdmin())
	})
}

// offeredRights returns the names of all permissions, with or without those that apply to the whole cluster.
func offeredRights(withClusterWide bool) []string {
	return slices.DeleteFunc(slices.Clone(client.RightNames), func(name string) bool {
		right, _ := auth.ParseRight(name)
		return right.IsClusterWide() && !withClusterWide
	})
}
