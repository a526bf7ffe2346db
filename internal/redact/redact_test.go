package redact

import (
	"crypto/rand"
	"encoding/pem"
	"strconv"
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
		`key "-----BEGIN EC PRIVATE KEY-----\nMHc" is invalid`: `key "-----BEGIN EC PRIVATE KEY-----***" is invalid`,
		`issuer "https://pier:a/b@c@login.example/x": invalid`: `issuer "https://***@login.example/x": invalid`,
		`key "-----BEGIN PRIVATE KEY----- MC4C…" is too long`:  `key "-----BEGIN PRIVATE KEY----- ***" is too long`,
		`url "https://pier:a,b@login.example"`:                 `url "https://***@login.example"`,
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

func TestLinesOfAPrivateKeyAreMaskedHoweverTheyAreJoined(t *testing.T) {
	content := make([]byte, 3*48+30)
	_, _ = rand.Read(content)
	key := string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: content}))
	encrypted := strings.Replace(key, "\n", "\nProc-Type: 4,ENCRYPTED\n\n", 1)

	lines := strings.Split(key, "\n")[1:5]
	fullLines := lines[:3]

	for text, hidden := range map[string][]string{
		key:                                    lines,
		encrypted:                              lines,
		strconv.Quote(key):                     lines,
		strings.ToLower(key):                   lines,
		strings.ReplaceAll(key, "\n", "\r\n"):  lines,
		strings.ReplaceAll(key, "\n", ""):      lines,
		strings.ReplaceAll(key, "\n", "\n  "):  fullLines,
		strings.Join(strings.Fields(key), " "): fullLines,
		strings.Join(strings.Fields(key), ","): fullLines,
	} {
		for _, got := range []string{Secrets(`"` + text + `" prod`), SecretsInList(text + " prod")} {
			for _, line := range hidden {
				if strings.Contains(strings.ToLower(got), strings.ToLower(line[:20])) {
					t.Errorf("the redacted text %q still has the key's line %s", got, line)
				}
			}
			if !strings.HasSuffix(got, " prod") {
				t.Errorf("the redacted text %q lacks the word after the key", got)
			}
		}
	}
}

func TestValuesCannotHideTheirNeighbors(t *testing.T) {
	hexTag := strings.Repeat("0a", 32)

	for _, text := range []string{
		"app:a-----BEGIN,PRIVATE,KEY-----,prod",
		"app a-----BEGIN PRIVATE KEY----- prod replace=true",
		"app a-----BEGIN prod PRIVATE KEY-----",
		"app a-----BEGIN PRIVATE KEY----- prod -----END PRIVATE KEY-----",
		"app a-----BEGIN PRIVATE KEY----- " + hexTag,
		"groups=a://,admins,@",
		"groups=a://b:c,admins,d@",
	} {
		if got := SecretsInList(text); got != text {
			t.Errorf("SecretsInList(%q) = %q, want it unchanged", text, got)
		}
	}

	for _, secret := range []string{"AGE-SECRET-KEY-", "pier_", "pier1-", "eyJ"} {
		text := "v1," + secret + strings.Repeat("A", 30) + ",prod"
		if got, want := SecretsInList(text), "v1,***,prod"; got != want {
			t.Errorf("SecretsInList(%q) = %q, want %q", text, got, want)
		}
	}

	failures := "app:1: the source says -----BEGIN EC PRIVATE KEY-----.\napp:2: the source lacks a layer"
	if got := Secrets(failures); got != failures {
		t.Errorf("Secrets(%q) = %q, want it unchanged", failures, got)
	}
}
