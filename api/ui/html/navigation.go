package html

import "slices"

// section is an entry of the main navigation. It leads to the first of its destinations that the visitor may use.
type section struct {
	title        string
	destinations []destination
	// details names the pages that belong to the section, but have tabs of their own instead of its sub-navigation.
	details []string
}

// destination is an entry of a section's sub-navigation.
type destination struct {
	title, path string
	isOffered   func(Frame) bool
	// pages names the templates on which the entry is the current one.
	pages []string
}

// sections is the map of the web UI.
var sections = []section{
	{title: "Repositories", details: []string{"namespace", "tags", "image", "confirmation"}, destinations: []destination{
		{"All repositories", "/", func(Frame) bool { return true }, []string{"repositories", "first"}},
		{"Namespaces", "/-/namespaces", Frame.IsManager, []string{"namespaces"}},
		{"Trash", "/-/trash", Frame.SeesTrash, []string{"trash"}},
	}},
	{title: "Security", destinations: []destination{
		{"Overview", "/-/security", Frame.SeesSecurity, []string{"security", "vulnerability"}},
		{"Packages and vulnerabilities", "/-/find", Frame.SeesSecurity, []string{"find"}},
		{"Allowlist", "/-/allowlist", Frame.SeesSettings, []string{"allowlist"}},
		{"Trust inventory", "/-/inventory", Frame.isAdministrator, []string{"inventory"}},
	}},
	{title: "Activity", destinations: []destination{
		{"Activity", "/-/activity", Frame.IsManager, []string{"activity"}},
	}},
	{title: "Settings", destinations: []destination{
		{"Access", "/-/access", Frame.SeesSettings, []string{"access", "open", "subject", "secret", "trust-form"}},
		{"Policies", "/-/policies", Frame.SeesSettings, []string{"policies", "policy-form"}},
		{"Signers", "/-/signers", Frame.SeesSettings, []string{"signers"}},
		{"Webhooks", "/-/webhooks", Frame.IsManager, []string{"webhooks", "webhook", "webhook-form"}},
		{"Upstreams", "/-/upstreams", Frame.seesAllSettings, []string{"upstreams", "upstream", "upstream-form"}},
		{"In use", "/-/in-use", Frame.seesAllSettings, []string{"in-use"}},
		{"Owner limits", "/-/limits", Frame.IsManager, []string{"limits"}},
	}},
	{title: "Cluster", destinations: []destination{
		{"Cluster", "/-/cluster", Frame.SeesCluster, []string{"cluster"}},
	}},
	{title: "Connect", destinations: []destination{
		{"Connect", "/-/connect", func(Frame) bool { return true }, []string{"connect"}},
	}},
}

// SeesSecurity reports whether the visitor may pull any image, and so may see its findings.
func (f Frame) SeesSecurity() bool { return f.SeesSettings() || f.MayPull }

// SeesTrash reports whether the visitor may push anywhere, and so may see what was deleted there.
func (f Frame) SeesTrash() bool { return f.SeesSettings() || f.MayPush }

// SeesSettings reports whether the visitor may read any settings.
func (f Frame) SeesSettings() bool { return f.Admin || f.Owner }

// SeesCluster reports whether the visitor may open the Cluster page.
func (f Frame) SeesCluster() bool { return f.Admin || f.Monitor }

// IsManager reports whether the visitor is an administrator or an owner. Nobody is while access control is off.
func (f Frame) IsManager() bool { return f.Closed && f.SeesSettings() }

func (f Frame) isAdministrator() bool { return f.Closed && f.Admin }
func (f Frame) seesAllSettings() bool { return f.Admin }

// navigationLink is a link to a section or a destination. Its title is in English.
type navigationLink struct {
	Title, Path string
	Current     bool
}

// navigation holds the links above a page. Sub is empty if the current section offers no choice.
type navigation struct{ Main, Sub []navigationLink }

// Navigation returns the links to the pages that the visitor may use.
func (d templateData) Navigation() navigation {
	var result navigation
	for _, s := range sections {
		links := s.links(d)
		if len(links) == 0 {
			continue
		}

		hasCurrentLink := slices.ContainsFunc(links, func(link navigationLink) bool { return link.Current })
		if hasCurrentLink && len(links) > 1 {
			result.Sub = links
		}

		isCurrent := hasCurrentLink || slices.Contains(s.details, d.Page)
		result.Main = append(result.Main, navigationLink{Title: s.title, Path: links[0].Path, Current: isCurrent})
	}
	return result
}

func (s section) links(d templateData) []navigationLink {
	var links []navigationLink
	for _, to := range s.destinations {
		if to.isOffered(d.Frame) {
			links = append(links, navigationLink{Title: to.title, Path: to.path, Current: slices.Contains(to.pages, d.Page)})
		}
	}
	return links
}
