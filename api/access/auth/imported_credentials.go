package auth

import (
	"cmp"
	"crypto/pbkdf2"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"regexp"
)

// A robot can keep the login and the secret that it had in another registry, so that its clients need no change.

// ErrImportNeedsAdmin refuses an owner, who could otherwise capture another team's login, or choose a weak secret.
var ErrImportNeedsAdmin = errors.New("only administrators can change a robot's login or give it an existing secret; " +
	"ask one, or leave both as they are")

const (
	// minImportedSecret is the length of the secrets that Harbor generates. Neither a slow hash nor a backoff protects a
	// robot's secret.
	minImportedSecret = 32
	// maxImported limits the length of a login and of a secret.
	maxImported = 255

	secretIDRounds = 50_000
	secretIDBytes  = 5
)

// validLogin matches printable ASCII without spaces, and without the colon that ends the name in Basic credentials.
var validLogin = regexp.MustCompile(`^[!-9;-~]*$`)

// CheckLogin returns an error unless a robot may have the login. The empty string stands for no login.
func CheckLogin(login string) error {
	if !validLogin.MatchString(login) || len(login) > maxImported {
		return fmt.Errorf("login %.80q: want up to %d ASCII characters, without spaces or colons", login, maxImported)
	}
	return nil
}

// ResolveLogin returns the name of the robot that has exactly this login. It returns any other name unchanged.
func (p *Permissions) ResolveLogin(name string) string { return cmp.Or(p.logins[name], name) }

// ImportSecret returns the stored form of an existing secret, or an error if the secret is too short or too long.
//
// The ID depends only on the arguments, so `pier apply` can tell whether the robot already has the secret. Listings
// show the ID, which is why it comes from a slow hash, and differs between robots that share a secret.
func ImportSecret(robot, text string) (Secret, error) {
	if len(text) < minImportedSecret || len(text) > maxImported {
		return Secret{}, fmt.Errorf("a robot's secret must have %d to %d characters, because a short one could be guessed; "+
			"this one has %d, so give the robot a generated secret instead", minImportedSecret, maxImported, len(text))
	}

	sum := sha256.Sum256([]byte(text))
	id, err := pbkdf2.Key(sha256.New, text, []byte("pier robot secret "+robot), secretIDRounds, secretIDBytes)
	return Secret{ID: base32.StdEncoding.EncodeToString(id), Hash: sum[:]}, err
}
