package ui

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// namespacePage shows the repositories of one namespace. Its owners also get a tab for each kind of setting. These tabs
// narrow down the pages for the whole registry, so they show nothing that those pages wouldn't.
type namespacePage struct {
	homePage
	name pattern.Namespace
}

func (p namespacePage) show(r *http.Request, s *httpguard.Session) (html.Body, error) {
	content, err := p.tab(r, s)
	if err != nil {
		return nil, err
	}

	quotas, err := p.quotasOn(s, p.sampleRepository(r.Context(), s), p.coveringPatterns()...)
	if err != nil {
		return nil, err
	}

	return html.Namespace{Name: p.name, MayManage: s.Owns(p.name), Quotas: quotas, Content: content}, nil
}

// sampleRepository returns a repository of the namespace that the visitor may pull. Only owners see a namespace
// without one, and any name will do for them.
func (p namespacePage) sampleRepository(ctx context.Context, s *httpguard.Session) oci.Repo {
	return cmp.Or(firstBelow(ctx, s, oci.Repo(p.name)), oci.Repo(p.name+"/a"))
}

// coveringPatterns returns the patterns of policies and owners that cover the whole namespace.
func (p namespacePage) coveringPatterns() []string {
	return fsm.PatternsOf(oci.Repo(p.name.Pattern()))
}

// includes reports whether an object that belongs to the given namespace belongs on this page.
func (p namespacePage) includes(namespace string) bool {
	return p.name.Includes(pattern.Namespace(namespace))
}

func (p namespacePage) tab(r *http.Request, s *httpguard.Session) (html.Body, error) {
	name := r.URL.Query().Get("tab")
	if name == "" {
		return p.repositoriesTab(r, s)
	}

	if err := s.ActIn(p.name); err != nil {
		return nil, err
	}

	switch name {
	case "access":
		return p.accessTab(r, s)
	case "policies":
		return p.policiesTab(r, s)
	case "webhooks":
		return p.webhooksTab(r, s)
	case "signers":
		return p.signersTab(r, s)
	case "activity":
		return activityPages{p.UI}.activityIn(r, s, p.name)
	default:
		return nil, apierr.New(http.StatusBadRequest, apierr.Invalid,
			`the "tab" parameter must be access, policies, webhooks, signers or activity`)
	}
}

func (p namespacePage) repositoriesTab(r *http.Request, s *httpguard.Session) (html.Body, error) {
	view, err := parseListView(html.Namespace{Name: p.name}.Path(), r.URL.Query())
	if err != nil {
		return nil, err
	}
	return p.list(r.Context(), s, p.name, view)
}

func (p namespacePage) accessTab(r *http.Request, s *httpguard.Session) (html.Body, error) {
	subjects, err := accessPages{p.UI}.subjects(r, s)
	if err != nil {
		return nil, err
	}

	rules, err := p.trustRules(r, s)
	if err != nil {
		return nil, err
	}

	tab := html.NamespaceAccess{
		MayChange:  s.Stale == nil,
		Kind:       string(auth.KindRobot),
		Rights:     offeredRights(false),
		TrustRules: slices.DeleteFunc(rules, func(rule html.TrustRule) bool { return !p.includes(rule.Namespace) }),
	}

	covering := p.coveringPatterns()
	for _, subject := range subjects {
		if p.includes(subject.Namespace) {
			tab.Subjects = append(tab.Subjects, subject)
		}

		for _, grant := range subject.Grants {
			right, _ := auth.ParseRight(grant.Right)
			if right == auth.Owner && slices.Contains(covering, grant.Pattern) {
				tab.Owners = append(tab.Owners, grant)
			} else if p.name.Contains(grant.Pattern) {
				tab.Grants = append(tab.Grants, grant)
			}
		}
	}
	return tab, nil
}

// policiesTab lists the policies within the namespace, and those that it inherits.
func (p namespacePage) policiesTab(r *http.Request, s *httpguard.Session) (html.Body, error) {
	tab, err := policyPages{p.UI}.list(r, s)

	covering := p.coveringPatterns()
	tab.Rows = slices.DeleteFunc(tab.Rows, func(row html.PolicyRow) bool {
		return !p.name.Contains(row.Pattern) && !slices.Contains(covering, row.Pattern)
	})
	return tab, err
}

func (p namespacePage) webhooksTab(r *http.Request, s *httpguard.Session) (html.Body, error) {
	tab, err := webhookPages{p.UI}.list(r, s)
	tab.Rows = slices.DeleteFunc(tab.Rows, func(hook client.Webhook) bool { return !p.includes(hook.Namespace) })
	return tab, err
}

// signersTab lists the signers within the namespace, and those of the administrators and of enclosing namespaces.
func (p namespacePage) signersTab(r *http.Request, s *httpguard.Session) (html.Body, error) {
	tab, err := signerPages{p.UI}.list(r, s)
	tab.Rows = slices.DeleteFunc(tab.Rows, func(signer client.Signer) bool {
		return !p.includes(signer.Namespace) && !pattern.Namespace(signer.Namespace).Includes(p.name)
	})
	return tab, err
}
