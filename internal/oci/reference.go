package oci

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
)

// maxHost is the maximum length in bytes of a DNS name with a port.
const maxHost = 253 + len(":65535")

// hostGrammar matches a host with an optional port. Its group holds an IPv6 address, which must be in brackets.
var hostGrammar = regexp.MustCompile(`^(?:[a-zA-Z0-9][\w.-]*|\[([0-9a-fA-F:.]+)\])(?::\d{1,5})?$`)

// Reference is the name of an image as people write it: [SCHEME://][HOST/]PATH[:TAG][@DIGEST]. Missing parts are empty.
//
// The text alone doesn't tell whether Host is the registry to talk to. In docker.io/library/alpine it may as well be
// the prefix of a mirrored repository. Use Local to decide.
type Reference struct {
	Scheme string
	// Host is the first segment of the name, if it follows a scheme or LooksLikeHost.
	Host   string
	Path   string
	Tag    string
	Digest string
}

// LooksLikeHost tells a host from the first segment of a path by the same rule as Docker.
func LooksLikeHost(text string) bool {
	return strings.ContainsAny(text, ".:") || text == "localhost"
}

// SplitReference splits a reference into its parts without validating them, so that they may also be patterns or
// abbreviated digests.
func SplitReference(text string) Reference {
	var ref Reference
	if scheme, rest, isURL := strings.Cut(text, "://"); isURL && scheme != "" {
		ref.Scheme = scheme
		text = rest
	}

	text, ref.Digest, _ = strings.Cut(text, "@")

	first, rest, hasSlash := strings.Cut(text, "/")
	if hasSlash && first != "" && (ref.Scheme != "" || LooksLikeHost(first)) {
		ref.Host = first
		text = rest
	}

	ref.Path, ref.Tag, _ = strings.Cut(text, ":")
	return ref
}

// ParseReference splits and validates a reference. Its errors match ErrHostInvalid, ErrNameInvalid, ErrTagInvalid or
// ErrDigestInvalid.
func ParseReference(text string) (Reference, error) {
	return ParseReferenceWith(text, ParseDigest)
}

// ParseReferenceWith is like ParseReference, but validates the digest with the given function, which may allow
// abbreviations.
func ParseReferenceWith[D any](text string, parseDigest func(string) (D, error)) (Reference, error) {
	ref := SplitReference(text)
	if ref.Host != "" && !isHost(ref.Host) {
		return Reference{}, fmt.Errorf("%w: %.80q", ErrHostInvalid, ref.Host)
	}
	if _, err := ParseRepo(ref.Path); err != nil {
		return Reference{}, err
	}
	if ref.Scheme != "" && (ref.Host == "" || strings.Trim(ref.Scheme, "abcdefghijklmnopqrstuvwxyz") != "") {
		return Reference{}, fmt.Errorf("%w: %.80q", ErrNameInvalid, text)
	}

	// A separator with nothing after it is a mistake, such as an unset variable or a truncated line.
	name, _, hasDigest := strings.Cut(text, "@")
	if ref.Tag != "" || strings.HasSuffix(name, ":") {
		if _, err := ParseTag(ref.Tag); err != nil {
			return Reference{}, err
		}
	}
	if hasDigest {
		if _, err := parseDigest(ref.Digest); err != nil {
			return Reference{}, err
		}
	}

	return ref, nil
}

func isHost(text string) bool {
	match := hostGrammar.FindStringSubmatch(text)
	if match == nil || len(text) > maxHost {
		return false
	}
	if match[1] == "" {
		return true
	}

	address, err := netip.ParseAddr(match[1])
	return err == nil && address.Is6()
}

// Name returns the reference without its tag and its digest.
func (r Reference) Name() string {
	name := r.Path
	if r.Host != "" {
		name = r.Host + "/" + name
	}
	if r.Scheme != "" {
		name = r.Scheme + "://" + name
	}
	return name
}

// String joins the parts of the reference again.
func (r Reference) String() string {
	text := r.Name()
	if r.Tag != "" {
		text += ":" + r.Tag
	}
	if r.Digest != "" {
		text += "@" + r.Digest
	}
	return text
}

// Local returns the reference as one registry knows it, with the whole repository name in Path. isOwnHost says whether
// Host is a name of that registry, in which case it is dropped. Any other host is the first segment of the repository's
// name, as in docker.io/library/alpine. If it has a scheme or a port, it can't be such a segment, so the image belongs
// to another registry, and Local reports false.
func (r Reference) Local(isOwnHost bool) (Reference, bool) {
	local := Reference{Path: r.Path, Tag: r.Tag, Digest: r.Digest}

	switch {
	case isOwnHost && r.Host != "":
		return local, true
	case r.Scheme != "" || strings.Contains(r.Host, ":"):
		return Reference{}, false
	}

	local.Path = r.Name()
	return local, true
}
