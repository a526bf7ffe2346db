package redact

import (
	"regexp"
	"strings"
)

// The text usually joins several values, which its author may have chosen to look like a secret together. A pattern
// must therefore match only the secret itself, and never the ordinary words between or after its parts.

const mask = "***"

// token matches the secrets that are one word. It ignores case, because names are often converted to lower case before
// they are quoted, and needs no end, because quotations are often shortened.
var token = regexp.MustCompile(`(?i)` + strings.Join([]string{
	`AGE-SECRET-KEY-[\w-]{8,}`,
	`\bpier_[A-Z2-7]{26,}`,         // a personal token or a robot's secret
	`\bpier1-[\w-]{26,}`,           // an invite
	`\b(?-i:eyJ)[\w-]{26,}[\w.-]*`, // a JSON Web Token
}, "|"))

var (
	// keyHeader matches the end of a private key's first line. A list may have been split at its spaces.
	keyHeader = regexp.MustCompile(`(?i)PRIVATE[ ,]KEY-----`)
	// keyWords matches a key whose line breaks have become spaces or commas, up to the end of the quotation or the line.
	keyWords = regexp.MustCompile(`(?i)(-----BEGIN[A-Z ,]+PRIVATE[ ,]KEY-----[ ,])[^"\n]*`)
	// keyLines matches base64 in the text after keyHeader. A line shorter than PEM's 64 characters counts only if a line
	// break, which may be escaped, connects it to the header or to a full line.
	keyLines = regexp.MustCompile(`(?i)([A-Z0-9+/]{64,}|^)((\\r|\\n|\r|\n)+[A-Z0-9+/]+)*`)
)

// The credentials patterns match a URL from the end of its scheme to the last @, followed by any digest's algorithm. A
// password that isn't escaped may contain slashes and further @ signs. In a list, a comma ends the URL.
var (
	credentials       = regexp.MustCompile(`://([^\s"/:]*:[^\s"]*|[^\s"/]*)@(sha\d+:)?`)
	credentialsInList = regexp.MustCompile(`://([^\s,"/:]*:[^\s,"]*|[^\s,"/]*)@(sha\d+:)?`)
)

// Secrets returns text with each recognizable secret, and the credentials of each URL, replaced by three asterisks.
func Secrets(text string) string {
	return maskSecrets(keyWords.ReplaceAllString(text, "${1}"+mask), credentials)
}

// SecretsInList is like Secrets, for values that are separated by commas or spaces and that must not hide each other.
// Unlike Secrets, it misses a URL's password if that contains a comma, and the short last line of a key that has been
// split into values.
func SecretsInList(text string) string {
	return maskSecrets(text, credentialsInList)
}

func maskSecrets(text string, urlCredentials *regexp.Regexp) string {
	text = maskPrivateKeys(text)
	text = token.ReplaceAllLiteralString(text, mask)

	return urlCredentials.ReplaceAllStringFunc(text, func(match string) string {
		if isImageReference := !strings.HasSuffix(match, "@"); isImageReference {
			return match
		}
		return "://" + mask + "@"
	})
}

func maskPrivateKeys(text string) string {
	header := keyHeader.FindStringIndex(text)
	if header == nil {
		return text
	}

	start := header[1]
	return text[:start] + keyLines.ReplaceAllStringFunc(text[start:], func(match string) string {
		if isEmptyOrDigest := strings.Trim(match, "0123456789abcdef") == ""; isEmptyOrDigest {
			return match
		}
		return mask
	})
}
