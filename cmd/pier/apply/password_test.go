package apply

import (
	"strings"
	"testing"
)

func TestRegistryPasswordKeepsAllLines(t *testing.T) {
	const key = "{\n  \"type\": \"service_account\"\n}"
	if got, err := ReadRegistryPassword(strings.NewReader(key + "\r\n")); got != key {
		t.Errorf("the multi-line password = %q, %v, want %q", got, err, key)
	}

	if _, err := ReadRegistryPassword(strings.NewReader(strings.Repeat("x", maxSecretSize+1))); err == nil {
		t.Error("an oversized password was accepted, want an error")
	}
}
