package oci

import (
	"strings"
	"testing"
	"unsafe"

	"github.com/opencontainers/go-digest"
)

// Caches keep names for long. They must not keep the request that the names are a part of.
func TestNamesKeepNoRequest(t *testing.T) {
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
			t.Errorf("%s keeps the request, %v", name.text, name.err)
		}
	}
}
