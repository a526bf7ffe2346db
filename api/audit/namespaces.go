package audit

import (
	"net/http"
	"slices"
	"strings"

	"pier/api/apierr"
	"pier/api/client"
	"pier/internal/pattern"
)

// hiddenNode stands for the names of nodes in what owners see.
const hiddenNode = "a node"

// Namespaces limits a query to what the owners of some namespaces may see. An empty list limits nothing.
type Namespaces []pattern.Namespace

// ParseNamespaces parses client.AuditRequest.Namespace. It returns an *apierr.Error if a namespace is invalid.
func ParseNamespaces(list string) (Namespaces, error) {
	if list == "" {
		return nil, nil
	}

	var namespaces Namespaces
	for text := range strings.SplitSeq(list, ",") {
		namespace, err := pattern.ParseNamespace(text)
		if err != nil {
			return nil, apierr.New(400, apierr.Invalid, "%v", err)
		}
		namespaces = append(namespaces, namespace)
	}

	slices.Sort(namespaces)
	return slices.Compact(namespaces), nil
}

func (ns Namespaces) contain(nameOrPattern string) bool {
	return slices.ContainsFunc(ns, func(n pattern.Namespace) bool { return n.Contains(nameOrPattern) })
}

// overlaps reports whether the records of an fsm.AuditDrop with this scope may have concerned the namespaces.
func (ns Namespaces) overlaps(scope string) bool {
	if len(ns) == 0 || scope == pattern.All {
		return true
	}
	return scope != "" && slices.ContainsFunc(ns, pattern.Namespace(scope).Includes)
}

// redact returns as much of a line as the owners may see, or false if the line doesn't concern them.
func (ns Namespaces) redact(line client.AuditLine) (client.AuditLine, bool) {
	if len(ns) == 0 {
		return line, true
	}

	line.Seq = 0
	line.Node = ""
	line.Address = ""
	line.Claimed = ""
	line.Provider = ""

	// A refused request can name anything.
	if line.Status >= http.StatusBadRequest {
		line.Target = ""
	}

	ownsObject := ns.contain(string(pattern.Namespace(line.Namespace).Pattern()))
	if !ownsObject {
		line.Namespace = ""
	}

	// A repository that crosses the border appears only under the name that it has inside.
	if line.Action == actionRenameRepository || line.Action == actionRestoreRepository {
		inside := slices.DeleteFunc(strings.Fields(line.Target), func(name string) bool { return !ns.contain(name) })
		line.Target = strings.Join(inside, " ")
		if len(inside) > 0 {
			line.Repository = inside[0]
		}
	}

	if line.Repository != "" {
		return line, ns.contain(line.Repository)
	}
	return line, ownsObject
}

// redactPage removes from a page what the owners may not see.
func (ns Namespaces) redactPage(page client.AuditPage) client.AuditPage {
	if len(ns) == 0 {
		return page
	}

	visible := page.Lines[:0]
	for _, line := range page.Lines {
		if redacted, ok := ns.redact(line); ok {
			visible = append(visible, redacted)
		}
	}
	page.Lines = visible

	if len(page.Unreachable) > 0 {
		page.Unreachable = []string{hiddenNode}
	}
	if len(page.WithoutPulls) > 0 {
		page.WithoutPulls = []string{hiddenNode}
	}
	for i, gap := range page.Gaps {
		if gap.Node != "" {
			page.Gaps[i].Node = hiddenNode
		}
	}

	return page
}
