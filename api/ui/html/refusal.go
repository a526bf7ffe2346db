package html

import (
	"bytes"
	"cmp"
	"errors"
	"net/url"
	"slices"
	"strings"

	dom "golang.org/x/net/html"
)

var errNoForm = errors.New("the page lacks the refused form")

// Refusal describes a form that the registry has refused. Render finds that form in the finished page, fills in the
// values and adds the message, so a form's template needs no code for mistakes. The stylesheet opens a dialog that
// contains the message.
type Refusal struct {
	// Method and Action are the HTTP method and the URL path with which the form was submitted.
	Method, Action string
	// Values holds what the visitor has entered. It must not contain secrets.
	Values url.Values
	// Status is the HTTP status of the response.
	Status  int
	Message string
}

// apply rewrites a rendered page so that it shows the refusal. path is the page's own URL. apply fails if the page
// lacks the refused form.
func (r *Refusal) apply(page *bytes.Buffer, path string) error {
	document, err := dom.Parse(page)
	if err != nil {
		return err
	}

	forms := elements(document, "form")
	i := slices.IndexFunc(forms, r.cameFrom)
	if i < 0 {
		return errNoForm
	}
	r.fill(forms[i])

	// The layout puts the message at the start of the body.
	message := elements(document, "div")[0]
	message.Parent.RemoveChild(message)
	forms[i].InsertBefore(message, forms[i].FirstChild)

	// The browser's address is now the form's action, so the next Referer header won't name this page.
	from := `<input type="hidden" name="from" value="` + dom.EscapeString(path) + `">`
	for _, form := range forms {
		form.AppendChild(&dom.Node{Type: dom.RawNode, Data: from})
	}

	// Parsing has emptied the buffer.
	return dom.Render(page, document)
}

// cameFrom reports whether the form could have sent the values. Forms with the same action, such as those in the rows
// of a table, differ in their hidden fields or their buttons.
func (r *Refusal) cameFrom(form *dom.Node) bool {
	method := cmp.Or(attribute(form, "method"), "get")
	action, err := url.Parse(attribute(form, "action"))
	if err != nil || action.Path != r.Action || !strings.EqualFold(method, r.Method) {
		return false
	}

	explained := map[string]bool{}
	for control := range form.Descendants() {
		name := attribute(control, "name")
		isFixed := control.Data == "button" || attribute(control, "type") == "hidden"
		if r.Values.Has(name) && (!isFixed || attribute(control, "value") == r.Values.Get(name)) {
			explained[name] = true
		}
	}
	return len(explained) == len(r.Values)
}

// fill puts the values into the form's fields, and unfolds the sections in and around the form.
func (r *Refusal) fill(form *dom.Node) {
	for _, node := range slices.AppendSeq(slices.Collect(form.Ancestors()), form.Descendants()) {
		name := attribute(node, "name")
		value := r.Values.Get(name)

		switch {
		case node.Data == "details":
			setAttribute(node, "open", "open")
		case attribute(node, "type") == "checkbox":
			setAttribute(node, "checked", value)
		case !r.Values.Has(name):
			// This node is no field, or its value is a secret.
		case node.Data == "textarea":
			node.FirstChild = &dom.Node{Type: dom.TextNode, Data: value}
		case node.Data == "select":
			for _, option := range elements(node, "option") {
				setAttribute(option, "selected", "")
				if attribute(option, "value") == value {
					setAttribute(option, "selected", "selected")
				}
			}
		default:
			setAttribute(node, "value", value)
		}
	}
}

// elements returns the elements below root that have the given tag name, in document order.
func elements(root *dom.Node, tag string) (found []*dom.Node) {
	for node := range root.Descendants() {
		if node.Type == dom.ElementNode && node.Data == tag {
			found = append(found, node)
		}
	}
	return found
}

func attribute(node *dom.Node, key string) string {
	for _, a := range node.Attr {
		if a.Key == key {
			return a.Val
		}
	}
	return ""
}

// setAttribute replaces an attribute, or removes it if the value is empty.
func setAttribute(node *dom.Node, key, value string) {
	node.Attr = slices.DeleteFunc(node.Attr, func(a dom.Attribute) bool { return a.Key == key })
	if value != "" {
		node.Attr = append(node.Attr, dom.Attribute{Key: key, Val: value})
	}
}
