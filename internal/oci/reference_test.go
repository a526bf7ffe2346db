package oci

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

// randomReference returns a reference with parts that are easy to mistake for one another.
func randomReference(random *rand.Rand) Reference {
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }

	var segments []string
	for range 1 + random.IntN(4) {
		segments = append(segments, pick("app", "5000", "docker.io", "localhost", "old.lan-5000", "a__b", "sha256", "v2"))
	}

	name := pick("registry.lan", "Registry.LAN", "localhost", "10.0.0.7", "[::1]", "[2001:db8::5000]", "[::ffff:10.0.0.7]")
	return Reference{
		Scheme: pick("", "", "https", "oci"),
		Host:   pick(name, name+":5000", name+":443", "pier_1:5000"),
		Path:   strings.Join(segments, "/"),
		Tag:    pick("", "latest", "5000", "1.2.3", "_V-1.", "sha256-ab.sig"),
		Digest: pick("", digest.FromString("a").String(), digest.SHA512.FromString("a").String()),
	}
}

func TestPrintedReferencesAreReadBack(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))

	for range 2000 {
		full := randomReference(random)
		got, err := ParseReference(full.String())
		if err != nil || got != full {
			t.Fatalf("ParseReference(%q) = %#v, %v, want %#v", full, got, err, full)
		}

		want := Reference{Path: full.Path, Tag: full.Tag, Digest: full.Digest}
		if local, ok := got.Local(true); !ok || local != want {
			t.Fatalf("%q in its own registry = %#v, %t, want %#v", full, local, ok, want)
		}

		// Commands print most names without the host. A first segment such as docker.io must then stay in the name.
		got, err = ParseReference(want.String())
		if local, ok := got.Local(false); err != nil || !ok || local != want {
			t.Fatalf("%q was read as %#v, %t, %v, want %#v", want, local, ok, err, want)
		}
	}
}

func TestImagesOfOtherRegistriesAreNotLocal(t *testing.T) {
	for _, text := range []string{"old.lan:5000/app:1", "[::1]/app", "https://old.lan/app", "oci://old/app", "oci://app"} {
		if local, ok := SplitReference(text).Local(false); ok {
			t.Errorf("%q was taken for the local image %q, want it to belong to another registry", text, local)
		}
	}
}

func TestInvalidReferencesAreRefused(t *testing.T) {
	for text, want := range map[string]error{
		"":                   ErrNameInvalid,
		"NAME":               ErrNameInvalid,
		"<none>:<none>":      ErrNameInvalid,
		"r.lan/":             ErrNameInvalid,
		"/app":               ErrNameInvalid,
		"https://r.lan:6443": ErrNameInvalid,
		"a,b://r.lan/app":    ErrNameInvalid,
		"error:":             ErrTagInvalid,
		"://r.lan/app":       ErrHostInvalid,
		"r.lan/a:1,b:2":      ErrTagInvalid,
		"a:1,r.lan/b:2":      ErrHostInvalid,
		"r.lan:port/app":     ErrHostInvalid,
		"::1/app":            ErrHostInvalid,
		"[10.0.0.7]/app":     ErrHostInvalid,
		"./app":              ErrHostInvalid,
		"app@":               ErrDigestInvalid,
		"app@sha256:0123":    ErrDigestInvalid,

		"app:@" + digest.FromString("a").String(): ErrTagInvalid,
	} {
		if got, err := ParseReference(text); !errors.Is(err, want) {
			t.Errorf("ParseReference(%q) = %#v, %v, want the error %q", text, got, err, want)
		}
	}
}

// FuzzParseReference checks that no part of an accepted reference is lost, and that its local name has no other host.
func FuzzParseReference(f *testing.F) {
	random := rand.New(rand.NewPCG(3, 4))
	for range 10 {
		f.Add(randomReference(random).String())
	}

	f.Fuzz(func(t *testing.T, text string) {
		ref, err := ParseReference(text)
		if err != nil {
			return
		}
		if ref.String() != text {
			t.Errorf("ParseReference(%q) prints as %q, want the same text", text, ref)
		}
		if local, _ := ref.Local(false); strings.ContainsAny(local.Path, ":@") {
			t.Errorf("the local repository of %q = %q, want a name without a port or a digest", text, local.Path)
		}
	})
}
