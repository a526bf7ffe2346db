package html

import "pier/api/client"

// Allowlist is the page that lists the allowlist, below the form for a new entry.
type Allowlist struct {
	Rows []AllowlistRow
	// Draft fills in the form, for a visitor who has clicked a Dismiss button.
	Draft     client.AllowlistKey
	MayChange bool
}

// AllowlistRow is a row on the Allowlist page.
type AllowlistRow struct {
	client.AllowlistEntry
	MayRemove bool
}

func (Allowlist) page() string { return "allowlist" }
