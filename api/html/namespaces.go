package html

import (
	"pier/api/client"
	"pier/internal/pattern"
)

// Ownership adapts the forms to a visitor who owns namespaces. It is empty for administrators and all other visitors.
type Ownership struct {
	Namespaces []pattern.Namespace
	// AllowedHosts lists the hosts that the visitor's webhooks and trust rules may name.
	AllowedHosts []string
}

// LacksHosts reports whether the visitor can't add webhooks or trust rules, because no host is allowed.
func (o Ownership) LacksHosts() bool { return len(o.Namespaces) > 0 && len(o.AllowedHosts) == 0 }

// ExampleNamespace returns the namespace to use in placeholders.
func (o Ownership) ExampleNamespace() pattern.Namespace {
	if len(o.Namespaces) == 0 {
		return "team"
	}
	return o.Namespaces[0]
}

// NamePrefixes returns the texts with which the names of the visitor's robots, trust rules and webhooks can begin.
func (o Ownership) NamePrefixes() []string {
	var prefixes []string
	for _, namespace := range o.Namespaces {
		prefixes = append(prefixes, namespace.NamePrefix())
	}
	return prefixes
}

// NamespaceChoice returns the namespaces to which a new object can belong. It has no options for an administrator, who
// may name any namespace.
func (o Ownership) NamespaceChoice(selected string) Choice {
	choice := Choice{Selected: selected}
	for _, namespace := range o.Namespaces {
		choice.Options = append(choice.Options, string(namespace))
	}
	return choice
}

// Choice is the content of a drop-down list.
type Choice struct {
	Options  []string
	Selected string
}

// OwnerLimits is the page that shows what the owners of namespaces may do.
type OwnerLimits struct {
	client.OwnerLimits
	MayChange bool
}

func (OwnerLimits) page() string { return "limits" }
