package redact

import (
	"strings"
	"testing"
)

func TestSecrets(t *testing.T) {
	random := strings.Repeat("Q2", 26)

	for text, want := range map[string]string{
		`encrypt-to=AGE-SECRET-KEY-1` + random + ` region=a`:   `encrypt-to=*** region=a`,
		`no such user "pier_` + strings.ToLower(random) + `"`:  `no such user "***"`,
		`invite pier1-` + random:                               `invite ***`,
		`name "eyJ` + random + `.e30.c2ln": too long`:          `name "***": too long`,
		`key "-----BEGIN EC PRIVATE KEY-----\nMHc" is invalid`: `key "***" is invalid`,
		`issuer "https://pier:a/b@c@login.example/x": invalid`: `issuer "https://***@login.example/x": invalid`,
		`https://token@hooks.example and mail@example.org`:     `https://***@hooks.example and mail@example.org`,

		`https://registry:5000/app@sha256:1234`: `https://registry:5000/app@sha256:1234`,
		`https://chat.example/@team`:            `https://chat.example/@team`,
		`the robot pier_builder`:                `the robot pier_builder`,
	} {
		if got := Secrets(text); got != want {
			t.Errorf("Secrets(%s) = %s, want %s", text, got, want)
		}
	}
}
