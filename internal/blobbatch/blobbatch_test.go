package blobbatch

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

func TestBatchDeliversOnlyIntactBlobs(t *testing.T) {
	digests := []digest.Digest{
		digest.FromString("a"), digest.FromString("absent"), digest.FromString("damaged"), digest.FromString(""),
	}
	stored := map[digest.Digest]string{digests[0]: "a", digests[2]: "x", digests[3]: ""}

	var response bytes.Buffer

	err := WriteResponse(&response, digests, func(d digest.Digest) ([]byte, bool) {
		content, ok := stored[d]
		return []byte(content), ok
	})

	const want = "\x00\x00\x00\x01a\xff\xff\xff\xff\x00\x00\x00\x01x\x00\x00\x00\x00"
	if err != nil || response.String() != want {
		t.Fatalf("the response is %q, %v; want %q", response.String(), err, want)
	}

	var received []int

	receive := func(index int, _ []byte) error {
		received = append(received, index)
		return nil
	}

	err = ReadResponse(&response, digests, receive)
	if err != nil || !slices.Equal(received, []int{0, 3}) {
		t.Fatalf("received the blobs %v, %v; want the first and the last", received, err)
	}

	for length := range len(want) {
		if ReadResponse(strings.NewReader(want[:length]), digests, receive) == nil {
			t.Errorf("ReadResponse accepted a response truncated to %d bytes, want an error", length)
		}
	}
}

func TestRequestIsValidated(t *testing.T) {
	line := string(EncodeRequest([]digest.Digest{digest.FromString("a")}))

	for body, valid := range map[string]bool{
		strings.Repeat(line, MaxBlobs):   true,
		strings.Repeat(line, MaxBlobs+1): false,
		"sha256:../../secret\n":          false,
	} {
		if _, err := ReadRequest(strings.NewReader(body)); (err == nil) != valid {
			t.Errorf("a request of %d bytes: got error %v, want valid = %v", len(body), err, valid)
		}
	}
}
