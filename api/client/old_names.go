package client

// Version 0.5.0 spelled some fields of these types in camelCase. Each such field has its old name in the tag `was`. The
// conversion to a local type removes the methods, so that they don't call themselves.

// MarshalJSON adds the deprecated names of the fields.
func (f Found) MarshalJSON() ([]byte, error) {
	type plain Found
	return marshalWithOldNames(plain(f))
}

// UnmarshalJSON also accepts the deprecated names of the fields.
func (f *Found) UnmarshalJSON(data []byte) error {
	type plain Found
	return unmarshalWithOldNames(data, (*plain)(f))
}

// MarshalJSON adds the deprecated names of the fields.
func (s Searched) MarshalJSON() ([]byte, error) {
	type plain Searched
	return marshalWithOldNames(plain(s))
}

// UnmarshalJSON also accepts the deprecated names of the fields.
func (s *Searched) UnmarshalJSON(data []byte) error {
	type plain Searched
	return unmarshalWithOldNames(data, (*plain)(s))
}

// MarshalJSON adds the deprecated names of the fields.
func (f ImageFindings) MarshalJSON() ([]byte, error) {
	type plain ImageFindings
	return marshalWithOldNames(plain(f))
}

// UnmarshalJSON also accepts the deprecated names of the fields.
func (f *ImageFindings) UnmarshalJSON(data []byte) error {
	type plain ImageFindings
	return unmarshalWithOldNames(data, (*plain)(f))
}

// MarshalJSON adds the deprecated names of the fields.
func (c ScanCounts) MarshalJSON() ([]byte, error) {
	type plain ScanCounts
	return marshalWithOldNames(plain(c))
}

// UnmarshalJSON also accepts the deprecated names of the fields.
func (c *ScanCounts) UnmarshalJSON(data []byte) error {
	type plain ScanCounts
	return unmarshalWithOldNames(data, (*plain)(c))
}

// MarshalJSON adds the deprecated names of the fields.
func (t ScanTargets) MarshalJSON() ([]byte, error) {
	type plain ScanTargets
	return marshalWithOldNames(plain(t))
}

// UnmarshalJSON also accepts the deprecated names of the fields.
func (t *ScanTargets) UnmarshalJSON(data []byte) error {
	type plain ScanTargets
	return unmarshalWithOldNames(data, (*plain)(t))
}

// MarshalJSON adds the deprecated names of the fields.
func (t ScanTarget) MarshalJSON() ([]byte, error) {
	type plain ScanTarget
	return marshalWithOldNames(plain(t))
}

// UnmarshalJSON also accepts the deprecated names of the fields.
func (t *ScanTarget) UnmarshalJSON(data []byte) error {
	type plain ScanTarget
	return unmarshalWithOldNames(data, (*plain)(t))
}

// MarshalJSON adds the deprecated names of the fields.
func (a ScanAttachment) MarshalJSON() ([]byte, error) {
	type plain ScanAttachment
	return marshalWithOldNames(plain(a))
}

// UnmarshalJSON also accepts the deprecated names of the fields.
func (a *ScanAttachment) UnmarshalJSON(data []byte) error {
	type plain ScanAttachment
	return unmarshalWithOldNames(data, (*plain)(a))
}
