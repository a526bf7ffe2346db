// Package redact removes secrets from text that quotes a user's input, such as an error message or an audit record.
// Settings that are meant to be secret are never quoted, so this is for secrets that were put in the wrong place.
package redact
