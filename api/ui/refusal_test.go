package ui

import (
	"net/url"
	"testing"
)

func TestSecretsInPublicFieldsAreNotShownAgain(t *testing.T) {
	for value, want := range map[string]bool{
		"https://hub.test/team@2":      true,
		`{"kty": "EC", "x": "public"}`: true,
		"https://ci:secret@hub.test":   false,
		`{"kty": "EC", "d": "secret"}`: false,
	} {
		if isKept := entered(url.Values{"field": {value}}).Has("field"); isKept != want {
			t.Errorf("the form keeps %s: %t, want %t", value, isKept, want)
		}
	}
}
