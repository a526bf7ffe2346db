package redact

import (
	"regexp"
	"strings"
)

const mask = "***"

// secret matches the secrets that can be recognized by their form. It ignores case, because names are often converted
// to lower case before they are quoted, and needs no end, because quotations are often shortened.
var secret = regexp.MustCompile(`(?i)` + strings.Join([]string{
	`AGE-SECRET-KEY-[\w-]{8,}`,
	`\bpier_[A-Z2-7]{26,}`,         // a personal token or a robot's secret
	`\bpier1-[\w-]{26,}`,           // an invite
	`\b(?-i:eyJ)[\w-]{26,}[\w.-]*`, // a JSON Web Token
	`-----BEGIN[A-Z ,]+PRIVATE[ ,]KEY-----[^"]*`,
}, "|"))

// credentials matches a URL from the end of its scheme to the last @, followed by any digest's algorithm. A password
// that isn't escaped may contain slashes and further @ signs.
var credentials = regexp.MustCompile(`://([^\s"/:]*:[^\s"]*|[^\s"/]*)@(sha\d+:)?`)

// Secrets returns text with each recognizable secret, and the credentials of each URL, replaced by three asterisks.
func Secrets(text string) string {
	text = secret.ReplaceAllLiteralString(text, mask)

	return credentials.ReplaceAllStringFunc(text, func(match string) string {
		if isImageReference := !strings.HasSuffix(match, "@"); isImageReference {
			return match
		}
		return "://" + mask + "@"
	})
}
