package shell

import (
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestAShellReadsQuotedWordsBack(t *testing.T) {
	words := []string{"", "/srv/new dir", "it's", "$(echo x)", "`echo x`", "~", "*", "[::1]:5000", "設計書", "a\r"}

	alphabet := []rune(" \t\n!\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~aé書\u00a0\u200f")
	random := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		var word []rune
		for range 1 + random.IntN(4) {
			word = append(word, alphabet[random.IntN(len(alphabet))])
		}
		words = append(words, string(word))
	}

	sh := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\0' `+Join(words...))
	sh.Dir = t.TempDir()
	output, err := sh.Output()
	if err != nil {
		t.Fatalf("run sh: %v", err)
	}

	if got := strings.Split(strings.TrimSuffix(string(output), "\x00"), "\x00"); !slices.Equal(got, words) {
		t.Errorf("sh reads the words %q, want %q", got, words)
	}
}

func TestPlainWordsHaveNoQuotes(t *testing.T) {
	for _, word := range []string{"/var/lib/pier", "registry.lan:5000/app@sha256:0a", "type=image,push=true", "données"} {
		if got := Quote(word); got != word {
			t.Errorf("Quote(%q) = %s, want no quotes", word, got)
		}
	}
}
