// Package shell writes command lines that people copy into a POSIX shell.
package shell

import "strings"

// Quote quotes a text if necessary, so that a shell reads it as a single word.
func Quote(text string) string {
	if text != "" && !strings.ContainsAny(text, " \t\n!\"#$&'()*;<>?[\\]`{|}~") {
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
