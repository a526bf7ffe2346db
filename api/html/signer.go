package html

import "pier/api/client"

// Signed says which signers have signed an image. Only a verified signature gets a check mark.
type Signed struct {
	Signers    []string
	UnknownKey bool // there is a signature that no signer has made
	Unread     bool // a signature could not be read in time
}

// Signers lists all signers.
type Signers struct {
	Rows      []client.Signer
	MayChange bool
}

func (Signers) page() string { return "signers" }

func signedOf(verification client.Verification) Signed {
	return Signed{Signers: verification.Signers, UnknownKey: verification.UnknownKey}
}
