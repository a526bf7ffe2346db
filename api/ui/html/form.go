package html

import (
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"strings"
)

// This file has the data for the shared templates in files/form.html, which begins with an example.

var errNoForm = errors.New("the page lacks the refused form")

// Refusal describes a form that the registry has refused. The page shows that form with the visitor's values and the
// message. A Refusal serves one call of Render.
type Refusal struct {
	// Form is the ID of the form, which the browser has sent in the hidden field "form".
	Form string
	// Method is the HTTP method with which the form was sent. It must be the form's own, because a link could otherwise
	// fill in a form that changes something.
	Method string
	// Values holds what the visitor has entered. It must not contain secrets.
	Values url.Values
	// Status is the HTTP status of the response.
	Status int
	// Input names the field that shows Message. If the form has no such field, Message follows the last one.
	Input, Message string

	// shown is set once a template has rendered the message.
	shown bool
}

// Form is one form on a page.
type Form struct {
	// ID is unique on the page, and Page is the local URL of that page. The form sends both with its values, so that a
	// refusal can be shown in the same form.
	ID, Page string
	// Title and Action are the heading and the target of a form in a dialog.
	Title, Action string

	// refusal is nil unless this form was refused.
	refusal *Refusal
}

// Form returns the posted form whose ID consists of the given parts. The parts must name what the form acts on, such
// as an image's digest, because the page can change before it is shown again. A retry must not hit something else.
func (f Frame) Form(parts ...string) Form {
	return f.form(http.MethodPost, strings.Join(parts, ":"), f.Path)
}

// QueryForm returns a form that changes nothing, and sends its values in the URL. page shows the form after a refusal.
// It must not contain the form's values, or each URL would contain the previous one.
func (f Frame) QueryForm(id, page string) Form {
	return f.form(http.MethodGet, id, page)
}

func (f Frame) form(method, id, page string) Form {
	form := Form{ID: id, Page: page}
	if f.Refusal != nil && f.Refusal.Form == id && f.Refusal.Method == method {
		form.refusal = f.Refusal
	}
	return form
}

// Refused reports whether the visitor has just submitted this form without success.
func (f Form) Refused() bool { return f.refusal != nil }

// TakeError returns the reason why the form was refused, unless the page already shows it.
func (f Form) TakeError() string {
	if !f.Refused() || f.refusal.shown {
		return ""
	}

	f.refusal.shown = true
	return f.refusal.Message
}

// Field returns one of the form's fields. The label is already translated.
func (f Form) Field(name, label string) *Field {
	return &Field{Form: f, Name: name, Label: label, Autocomplete: "off"}
}

// Button returns the main button of a dialog. The style is "main" or "danger".
func (f Form) Button(style, label string) Button {
	return Button{Form: f, Style: style, Label: label}
}

// Button is the button that submits a dialog.
type Button struct {
	Form         Form
	Style, Label string
}

// Field is a text field, a text area, a drop-down list or a checkbox. Templates set its properties with
// formFunctions.
type Field struct {
	Form        Form
	Name, Label string
	// Hint appears below the field, and Placeholder inside it.
	Hint, Placeholder string
	// Type and Autocomplete are the HTML attributes with these names. Attributes holds rarer ones.
	Type, Autocomplete string
	Attributes         template.HTMLAttr
	Options            []Option
	Required           bool
	// Sends is the value that a checked checkbox submits. The default is "yes".
	Sends string
	// HiddenLabel leaves the label to screen readers, and Prose lets the browser check the spelling.
	HiddenLabel, Prose bool

	// initial is the value before the visitor has entered anything. A checkbox is checked if it isn't empty.
	initial string
	// alias is another name under which errors blame this field.
	alias string
}

// Option is an entry of a drop-down list.
type Option struct{ Value, Label string }

// ID is unique on the page.
func (f *Field) ID() string { return f.Form.ID + ":" + f.Name }

// Value returns what the visitor has entered into a refused form, and otherwise the field's initial value.
func (f *Field) Value() string {
	if f.Form.Refused() && f.Form.refusal.Values.Has(f.Name) {
		return f.Form.refusal.Values.Get(f.Name)
	}
	return f.initial
}

// Invalid reports whether the form was refused because of this field.
func (f *Field) Invalid() bool {
	if !f.Form.Refused() || f.Form.refusal.Input == "" {
		return false
	}
	return f.Form.refusal.Input == f.Name || f.Form.refusal.Input == f.alias
}

// Checked is like Value, but for a checkbox. Browsers don't send a checkbox that isn't checked.
func (f *Field) Checked() bool {
	if f.Form.Refused() {
		return f.Form.refusal.Values.Has(f.Name)
	}
	return f.initial != ""
}

// formFunctions returns the template functions that set the properties of forms and fields. Each takes the form or the
// field last, and returns it, so that the functions can be joined into a pipeline.
func formFunctions() template.FuncMap {
	return template.FuncMap{
		"inDialog": inDialog,

		"value":        property(func(f *Field, value any) { f.initial = initialValue(value) }),
		"hint":         property(func(f *Field, text string) { f.Hint = text }),
		"placeholder":  property(func(f *Field, text string) { f.Placeholder = text }),
		"blamedAs":     property(func(f *Field, input string) { f.alias = input }),
		"sends":        property(func(f *Field, value string) { f.Sends = value }),
		"type":         property(func(f *Field, name string) { f.Type = name }),
		"autocomplete": property(func(f *Field, token string) { f.Autocomplete = token }),
		// Templates convert only constants to this type, so untrusted text can't become an attribute.
		"attributes": property(func(f *Field, text template.HTMLAttr) { f.Attributes = text }),

		"required":    flag(func(f *Field) { f.Required = true }),
		"hiddenLabel": flag(func(f *Field) { f.HiddenLabel = true }),
		"prose":       flag(func(f *Field) { f.Prose = true }),

		"option":  addOption,
		"options": addOptions,
	}
}

func inDialog(title, action string, form Form) Form {
	form.Title = title
	form.Action = action
	return form
}

func property[T any](set func(*Field, T)) func(T, *Field) *Field {
	return func(value T, field *Field) *Field {
		set(field, value)
		return field
	}
}

func flag(set func(*Field)) func(*Field) *Field {
	return func(field *Field) *Field {
		set(field)
		return field
	}
}

// initialValue formats a value for a field. A missing entry of a map and an unchecked checkbox are empty.
func initialValue(value any) string {
	if value == nil || value == false {
		return ""
	}
	return fmt.Sprint(value)
}

func addOption(value, label string, field *Field) *Field {
	field.Options = append(field.Options, Option{Value: value, Label: label})
	return field
}

// addOptions adds options whose labels are their values.
func addOptions(values []string, field *Field) *Field {
	for _, value := range values {
		addOption(value, value, field)
	}
	return field
}
