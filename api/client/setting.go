package client

import (
	"fmt"
	"reflect"
	"strings"
)

// Syntax says how people supply the value of a setting, and whether it may be shown.
type Syntax int

// These are the syntaxes. The audit log has only the name of a setting whose syntax is Document or a later one.
const (
	// Plain is a text, a number, a switch, or a list whose entries are separated by commas or spaces.
	Plain Syntax = iota
	// Lines is a list whose entries may contain commas and spaces.
	Lines
	// Address is a URL or a host, or a list of them. The audit log omits any credentials in it.
	Address
	// Document is a long text.
	Document
	// GroupMap maps the groups of an identity provider to groups in Pier. Each entry is written as THEIRS=GROUP.
	GroupMap
	// CAFile holds PEM certificates. For this syntax and all later ones, the flag names a file.
	CAFile
	// KeySetFile holds public keys as a JSON Web Key Set.
	KeySetFile
	// SecretText is a text that must never be shown.
	SecretText
	// HeaderFile holds HTTP headers, which are secret too.
	HeaderFile
)

// Setting describes one field of a request. Its flag, its form field and its audit record are derived from it.
type Setting struct {
	// Name is the name in forms and in the audit log.
	Name string
	// Flag is the name of the flag, if it differs from Name.
	Flag string
	// Field points at the request's field. That field is a pointer itself if a request may omit it.
	Field any
	// Syntax says how the value is written, and whether it may be shown.
	Syntax Syntax
	// Help is the text of the flag in the help. It is empty if the flag is defined elsewhere.
	Help string
}

// IsSecret reports whether the value must never be shown.
func (s Setting) IsSecret() bool { return s.Syntax == SecretText || s.Syntax == HeaderFile }

// Get returns the value, and whether the request has one. If it has none, the value is the zero of its type.
func (s Setting) Get() (value any, isSet bool) {
	field := reflect.ValueOf(s.Field).Elem()
	if field.Kind() == reflect.Pointer && field.IsNil() {
		return reflect.Zero(field.Type().Elem()).Interface(), false
	}
	return reflect.Indirect(field).Interface(), !field.IsZero()
}

// Set stores a value, which must have the type that Get returns.
func (s Setting) Set(value any) {
	field := reflect.ValueOf(s.Field).Elem()
	if field.Kind() == reflect.Pointer {
		field.Set(reflect.New(field.Type().Elem()))
	}
	reflect.Indirect(field).Set(reflect.ValueOf(value))
}

// Entries returns the value as text, with one element for each entry of a list.
func (s Setting) Entries() []string {
	value, _ := s.Get()
	if list, ok := value.([]string); ok {
		return list
	}
	return []string{fmt.Sprint(value)}
}

// words describes the setting for the audit log, or returns nothing if the request omits it.
func (s Setting) words() (words []string) {
	_, isSwitch := s.Field.(*bool)
	_, isSet := s.Get()

	switch {
	case !isSet:
		return nil
	case isSwitch || s.Syntax >= Document:
		return []string{s.Name}
	case s.Syntax == Plain:
		return []string{s.Name + "=" + strings.Join(s.Entries(), ",")}
	}

	for _, entry := range s.Entries() {
		if s.Syntax == Address {
			entry = withoutCredentials(entry)
		}
		words = append(words, s.Name+"="+entry)
	}
	return words
}

// summarize describes a request for the audit log: first what it changes, which may be empty, and then its settings.
func summarize(subject string, settings ...Setting) string {
	words := []string{subject}
	for _, s := range settings {
		words = append(words, s.words()...)
	}

	return strings.TrimSpace(strings.Join(words, " "))
}
