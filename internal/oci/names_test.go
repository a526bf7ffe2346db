package oci

import (
	"strings"
	"testing"
	"unsafe"

	"github.com/opencontainers/go-digest"
)

// Parsed names stay in caches for a long time. They must be copies, because a substring would keep the whole request in
// memory.
func TestParsedNamesDoNotRetainTheRequest(t *testing.T) {
	hash := digest.FromString("x").String()
	request := "POST /v2/team/app/blobs/uploads/?tag=latest&digest=" + hash + "&pad=" + strings.Repeat("x", 7000)
	part := func(text string) string { return request[strings.Index(request, text):][:len(text)] }
	repo, repoErr := ParseRepo(part("team/app"))
	tag, tagErr := ParseTag(part("latest"))
	d, digestErr := ParseDigest(part(hash))
	for _, name := range []struct {
		text string
		err  error
	}{{string(repo), repoErr}, {string(tag), tagErr}, {string(d), digestErr}} {
		if name.err != nil || unsafe.StringData(name.text) == unsafe.StringData(part(name.text)) {
			t.Errorf("the parsed name = %q, %v, want a copy that shares no memory with the request", name.text, name.err)
		}
	}
}
