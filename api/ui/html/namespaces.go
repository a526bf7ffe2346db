package html

import (
	"slices"

	"pier/api/client"
	"pier/internal/pattern"
)

// Ownership adapts the forms to a visitor who owns namespaces. It is empty for administrators and all other visitors.
type Ownership struct {
	Namespaces []pattern.Namespace
	// AllowedHosts lists the hosts that the visitor's webhooks and trust rules may name.
	AllowedHosts []string
	// RobotLifetime is the longest lifetime of a namespace's robot, or empty. It is set for administrators too.
	RobotLifetime string
	// Within is the namespace whose page has the forms, if any. It is set for administrators too.
	Within pattern.Namespace
}

// LacksHosts reports whether the visitor can't add webhooks or trust rules, because no host is allowed.
func (o Ownership) LacksHosts() bool { return len(o.Namespaces) > 0 && len(o.AllowedHosts) == 0 }

// ExampleNamespace returns the namespace to use in placeholders.
func (o Ownership) ExampleNamespace() pattern.Namespace {
	if o.Within != "" {
		return o.Within
	}
	if len(o.Namespaces) == 0 {
		return "team"
	}
	return o.Namespaces[0]
}

// NamePrefixes returns the texts with which the names of the visitor's robots, trust rules and webhooks can begin.
func (o Ownership) NamePrefixes() []string {
	if o.Within != "" {
		return []string{o.Within.NamePrefix()}
	}

	var prefixes []string
	for _, namespace := range o.Namespaces {
		prefixes = append(prefixes, namespace.NamePrefix())
	}
	return prefixes
}

// NamespaceChoice returns the namespaces to which a new object can belong. It has no options for an administrator, who
// may name any namespace.
func (o Ownership) NamespaceChoice(form Form, selected string) Choice {
	if o.Within != "" {
		return Choice{Form: form, Selected: string(o.Within), Fixed: true}
	}

	choice := Choice{Form: form, Selected: selected}
	for _, namespace := range o.Namespaces {
		choice.Options = append(choice.Options, string(namespace))
	}

	// An owner also manages the namespaces that are nested in their own.
	isAround := func(namespace pattern.Namespace) bool { return namespace.Contains(selected) }
	if slices.ContainsFunc(o.Namespaces, isAround) && !slices.Contains(choice.Options, selected) {
		choice.Options = append(choice.Options, selected)
	}
	return choice
}

// Choice is the field of a form in which the visitor chooses a namespace.
type Choice struct {
	Form     Form
	Options  []string
	Selected string
	// Fixed reports that the visitor has no other choice.
	Fixed bool
}

// OwnerLimits is the page that shows what the owners of namespaces may do.
type OwnerLimits struct {
	client.OwnerLimits
	MayChange bool
}

func (OwnerLimits) page() string { return "limits" }

// Advice is the page that shows Frame.Advice after a form that has no other result to show.
type Advice struct{}

func (Advice) page() string { return "advice" }

// NamespaceList is the page that lists namespaces.
type NamespaceList struct {
	Rows      []client.Namespace
	MayChange bool
}

func (NamespaceList) page() string { return "namespaces" }
