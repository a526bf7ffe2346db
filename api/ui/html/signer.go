package html

import "pier/api/client"

// Signed is the result of verifying an image's signatures. Pages show a check mark only for a verified signature.
type Signed struct {
	// Signers names the configured signers whose signatures were verified.
	Signers []string
	// UnknownKey reports that the image has a signature that matches none of the configured signers.
	UnknownKey bool
	// NotVerified reports that the image's only signatures are those of Notation, which Pier can't verify.
	NotVerified bool
	// Unread reports that a signature couldn't be read in time.
	Unread bool
	// Missing names the signers whose missing signatures make a policy block the image.
	Missing []string
}

// Signers is the page that lists all signers.
type Signers struct {
	Rows      []client.Signer
	MayChange bool
	// ReadOnly is true for the names of the signers that the visitor doesn't manage.
	ReadOnly map[string]bool
}

func (Signers) page() string { return "signers" }

func signedOf(verification client.Verification) Signed {
	return Signed{
		Signers:     verification.Signers,
		UnknownKey:  verification.UnknownKey,
		NotVerified: verification.NotVerified,
	}
}
