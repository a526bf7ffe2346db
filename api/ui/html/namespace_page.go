package html

import (
	"pier/api/client"
	"pier/internal/pattern"
)

// Namespace is the page that gathers the repositories of a namespace, and everything else that its owners manage.
type Namespace struct {
	Name pattern.Namespace
	// MayManage reports whether the visitor owns the namespace. Other visitors get only its repositories.
	MayManage bool
	// Quotas lists the quotas that cover the whole namespace.
	Quotas []Quota
	// Content is the selected tab: Repositories, NamespaceAccess, Policies, Webhooks, Signers or Activity.
	Content Body
}

// NamespaceAccess is the Access tab of a namespace. Its subjects are the namespace's robots.
type NamespaceAccess struct {
	Access
	// Owners holds the grants of the owner permission, and Grants holds all others.
	Owners, Grants []client.Grant
}

func (Namespace) page() string { return "namespace" }

// Tab returns the name of the selected tab, which is that of the corresponding page for the whole registry.
func (n Namespace) Tab() string { return n.Content.page() }

// Path returns the URL path of the page.
func (n Namespace) Path() string { return Path(string(n.Name)+"/", "") }

// With returns the data for a template that renders one part of a page, and needs the frame too.
func (d templateData) With(part any) templateData {
	d.Body = part
	return d
}

// TabOf returns the data for the selected tab of a namespace, whose forms create objects in that namespace.
func (d templateData) TabOf(n Namespace) templateData {
	d.Within = n.Name
	return d.With(n.Content)
}
