package html

// Signed says which signers have signed an image. Only a verified signature gets a check mark.
type Signed struct {
	Signers    []string
	UnknownKey bool // there is a signature that no signer has made
	Unread     bool // a signature could not be read in time
}

// Signer is a name for public keys. Keys has all of them in PEM format, and Policies the patterns that name the signer.
type Signer struct {
	Name, Keys             string
	Fingerprints, Policies []string
}

// Signers lists all signers.
type Signers struct {
	Rows      []Signer
	MayChange bool
}

func (Signers) page() string { return "signers" }
