package oci

import (
	"strings"
	"testing"
)

func TestVersionTagsCompareInVersionOrder(t *testing.T) {
	var last Version
	for i, tag := range strings.Fields("9 10 20261201 0.1 1.0.0-alpha 1.0-beta.2 1.0-beta.11 1.0-rc9 1.0-rc10 1.0 " +
		"v1.0.1 1.9-alpine 1.10b1 1.10 v2") {
		v, ok := ParseVersion(Tag(tag))
		if !ok || i > 0 && (v.Compare(last) <= 0 || last.Compare(v) >= 0) {
			t.Errorf("%s doesn't parse as a higher version than the previous tag", tag)
		}
		last = v
	}
	for _, tag := range []Tag{"latest", "v", "3f2a1bc", "pr-12", "1.99999999999999999999"} {
		if _, ok := ParseVersion(tag); ok {
			t.Errorf("ParseVersion(%s) succeeded, want the tag not to count as a version", tag)
		}
	}
}
