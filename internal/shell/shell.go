// Package shell writes command lines that people copy into a POSIX shell.
package shell

import (
	"regexp"
	"strings"
)

// plainWord matches a word in which no character has a meaning for sh, Bash or Zsh. Zsh expands a leading equals sign.
var plainWord = regexp.MustCompile(`^[\pL\pN_./:@%+,-][\pL\pM\pN_./:@%+,=-]*$`)

// Quote quotes a text if necessary, so that a shell reads it as a single word. Use it for every value in a printed
// command, unless the value's syntax rules out special characters, as that of account and repository names does.
func Quote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// Join quotes each word, and separates the words with spaces.
func Join(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = Quote(word)
	}
	return strings.Join(quoted, " ")
}
