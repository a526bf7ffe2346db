package oci

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

func digestOf(i int) digest.Digest { return digest.FromString(fmt.Sprint("blob ", i)) }

// imageBody returns an image manifest whose first blob is its config, and whose other blobs are its layers.
func imageBody(blobs []digest.Digest) []byte {
	var descriptors []string
	for _, d := range blobs {
		descriptors = append(descriptors, fmt.Sprintf(`{"mediaType":"b","digest":%q,"size":1}`, d))
	}

	layers := strings.Join(descriptors[1:], ",")
	return fmt.Appendf(nil, `{"schemaVersion":2,"config":%s,"layers":[%s]}`, descriptors[0], layers)
}

func TestInvalidManifestsAreRejected(t *testing.T) {
	config := fmt.Sprintf(`"schemaVersion":2,"config":{"mediaType":"c","digest":%q,"size":1}`, digestOf(0))
	deep, nines := bytes.Repeat([]byte("["), 100), strings.Repeat("9", 1<<20)

	for name, body := range map[string]string{
		"not JSON":      "hello",
		"no object":     "[]",
		"twice":         `{` + config + `,` + config + `}`,
		"deep":          `{"a":` + string(deep) + string(bytes.Repeat([]byte("]"), 100)) + `,` + config + `}`,
		"other type":    `{"mediaType":"application/x",` + config + `}`,
		"no config":     `{"schemaVersion":2,"layers":[]}`,
		"both":          `{` + config + `,"manifests":[{"digest":"` + string(digestOf(1)) + `"}]}`,
		"bad digest":    `{"schemaVersion":2,"config":{"digest":"sha256:12","size":1}}`,
		"bad subject":   `{` + config + `,"subject":{"digest":"x"}}`,
		"more behind":   `{` + config + `} {}`,
		"negative size": `{"schemaVersion":2,"config":{"digest":"` + string(digestOf(1)) + `","size":-1}}`,
		"huge number":   `{"schemaVersion":2,"config":{"digest":"` + string(digestOf(1)) + `","size":` + nines + `}}`,
		"fraction":      `{"schemaVersion":2,"config":{"digest":"` + string(digestOf(1)) + `","size":1.5}}`,
		"long type":     `{"mediaType":"` + strings.Repeat("x", 1<<20) + `",` + config + `}`,
		"NUL in digest": `{"schemaVersion":2,"config":{"digest":"` + string(digestOf(1)[:70]) + `\u0000","size":1}}`,
		"no version":    `{` + strings.TrimPrefix(config, `"schemaVersion":2,`) + `}`,
		"wrong data":    `{` + config + `,"layers":[{"digest":"` + string(digestOf(1)) + `","size":1,"data":"eA=="}]}`,
		"comma":         `{` + config + `,}`,
		"no colon":      `{"a" 1,` + config + `}`,
		"not UTF-8": `{` + config + `,"subject":{"digest":"` + string(digestOf(1)) + `"},"annotations":{"a":"` +
			"\xff" + `"}}`,
		// Go clients match these keys case-insensitively, and others don't. A manifest must mean the same to all clients.
		"LAYERS":           `{` + config + `,"LAYERS":[]}`,
		"layers, Layers":   `{` + config + `,"layers":[],"Layers":[{"digest":"` + string(digestOf(1)) + `"}]}`,
		"layerſ":           `{` + config + `,"layerſ":[]}`,
		"Digest":           `{` + config + `,"layers":[{"Digest":"` + string(digestOf(1)) + `","size":1}]}`,
		"SIZE in a config": `{"schemaVersion":2,"config":{"digest":"` + string(digestOf(1)) + `","size":1,"SIZE":2}}`,
	} {
		_, err := ParseManifest(TypeOCIManifest, []byte(body))
		if !errors.Is(err, ErrManifestInvalid) {
			t.Errorf("%s: ParseManifest = %v, want ErrManifestInvalid", name, err)
		} else if len(err.Error()) > 1000 {
			t.Errorf("%s: the error message has %d bytes, want at most 1000", name, len(err.Error()))
		}
	}

	for _, kind := range []string{"", "x/y\n", "x/é", "x/" + strings.Repeat("y", 300)} {
		if p, err := ParseManifest(kind, []byte(`{}`)); !errors.Is(err, ErrManifestInvalid) {
			t.Errorf("parsing with the media type %.80q = %.80q, %v, want ErrManifestInvalid", kind, p.MediaType, err)
		}
	}

	if _, err := ParseManifest(TypeOCIManifest, make([]byte, MaxManifest+1)); !errors.Is(err, ErrManifestTooBig) {
		t.Errorf("parsing an oversized manifest = %v, want ErrManifestTooBig", err)
	}
}

// A manifest of an unknown media type may be any JSON object. Its subject field is used only if it has a valid digest.
func TestUnknownMediaTypesAcceptAnyJSONObject(t *testing.T) {
	subject := fmt.Sprintf(`"subject":{"digest":%q,"size":3}`, digestOf(1))
	for body, want := range map[string]digest.Digest{
		`{}`: "",
		`{"schemaVersion":"1.0","config":"none","layers":{"a":1},"LAYERS":2,` + subject + `}`: digestOf(1),
		`{"subject":[{"name":"x"}]}`:         "",
		`{"subject":{"name":"x"}}`:           "",
		`{"subject":{"digest":"sha256:12"}}`: "",
		`{"annotations":{"a":{"b":1}}}`:      "",
		`{"manifests":{"digest":"no such"}}`: "",
	} {
		p, err := ParseManifest("application/vnd.example+json", []byte(body))
		if err != nil || p.Subject != want || len(p.Blobs)+len(p.Manifests) > 0 {
			t.Errorf("ParseManifest(%s) = %+v, %v, want the subject %q and no references", body, p, err, want)
		}
	}
}

func TestUnknownMediaTypesMustBeValidJSONObjects(t *testing.T) {
	for _, body := range []string{`[]`, `"{"`, `1`, ` `, `{"a":{"\u0062":1,"b":2}}`,
		`{"a":` + strings.Repeat("[", 70) + strings.Repeat("]", 70) + `}`} {
		if _, err := ParseManifest("application/vnd.example+json", []byte(body)); !errors.Is(err, ErrManifestInvalid) {
			t.Errorf("ParseManifest(%s) = %v, want ErrManifestInvalid", body, err)
		}
	}
}

func TestUnknownManifestFieldsAreIgnored(t *testing.T) {
	body := fmt.Sprintf(`{"schemaVersion":2,"config":{"mediaType":"c","digest":%q,"size":1,"platform":{"OS":"x","os":"y"}},
		"annotations":{"digest":"1","Digest":"2"},
		"layers":[{"digest":%q,"size":1e0,"blob":"eA==","annotations":{"Size":"1","size":"2"}},
			{"mediaType":"l","digest":%q,"size":1,"urls":["x"]}],
		"x":{"Layers":[],"layers":[]}}`, digestOf(0), digestOf(1), digestOf(2))
	if _, err := ParseManifest(TypeOCIManifest, []byte(body)); !errors.Is(err, ErrManifestInvalid) {
		t.Errorf("parsing a manifest with the size 1e0 = %v, want ErrManifestInvalid", err)
	}
	p, err := ParseManifest(TypeOCIManifest, []byte(strings.ReplaceAll(body, "1e0", "1")))
	if err != nil || len(p.Blobs) != 2 || len(p.Annotations) != 2 || p.ArtifactType != "c" {
		t.Errorf("parsing a manifest with unknown fields = %+v, %v, want 2 blobs, 2 annotations and artifact type c", p, err)
	}
}

func FuzzParseManifest(f *testing.F) {
	f.Add(TypeOCIManifest, imageBody([]digest.Digest{digestOf(1), digestOf(2)}))
	f.Add(TypeOCIIndex, []byte(`{"schemaVersion":2,"manifests":[]}`))
	f.Add("application/x", []byte(`{"a":{"a":[[1]]}}`))
	f.Fuzz(func(t *testing.T, mediaType string, body []byte) {
		p, err := ParseManifest(mediaType, body)
		if err != nil {
			return
		}
		for _, d := range slices.Concat(p.Blobs, p.Manifests, p.Others) {
			if _, err := ParseDigest(string(d.Digest)); err != nil {
				t.Errorf("an accepted manifest references an invalid digest: %v", err)
			}
		}
	})
}

func TestManifestWithTooManyLayersIsRejected(t *testing.T) {
	layers := make([]digest.Digest, MaxReferences) // The first digest is that of the configuration.
	for i := range layers {
		layers[i] = digestOf(i)
	}
	if _, err := ParseManifest(TypeOCIManifest, imageBody(layers)); err != nil {
		t.Error(err)
	}
	_, err := ParseManifest(TypeOCIManifest, imageBody(append(layers, digestOf(0))))
	if err == nil || !strings.Contains(err.Error(), "more than 12000 layers") {
		t.Errorf("parsing a manifest with one layer too many = %v, want an error that names the limit", err)
	}
}

// A 4 MiB manifest of empty descriptors would take half a gigabyte of memory on every node, so it is refused before it
// is decoded. For unknown media types, only the common fields are decoded.
func TestManifestParsingUsesBoundedMemory(t *testing.T) {
	many := func(n int) []byte { return []byte(`{"config":{},"layers":[` + strings.Repeat("{},", n) + `{}]}`) }
	for _, kind := range []string{TypeOCIManifest, TypeOCIIndex, TypeDockerManifest, TypeDockerList, ""} {
		if _, err := ParseManifest(kind, many(MaxObjects)); err == nil || !strings.Contains(err.Error(), "objects") {
			t.Errorf("parsing too many objects as %q = %v, want an error about objects", kind, err)
		}
	}

	_, err := ParseManifest(TypeOCIManifest, []byte(`{"config":{"urls":[`+strings.Repeat(`"",`, MaxValues+1)+`""]}}`))
	if err == nil || !strings.Contains(err.Error(), "values") {
		t.Errorf("parsing too many URLs = %v, want an error about values", err)
	}

	p, err := ParseManifest(TypeOCIManifest,
		[]byte(`{"schemaVersion":2,"config":{"digest":"`+string(digestOf(0))+`","annotations":{"a":"b"}}}`))
	if err != nil || p.Blobs[0].Annotations != nil {
		t.Errorf("the parsed blobs = %+v, %v, want their annotations dropped to save memory", p.Blobs, err)
	}

	keys := []byte("{")
	for i := range MaxKeys + 1 {
		keys = fmt.Appendf(keys, `"%x":1,`, i)
	}
	keys[len(keys)-1] = '}'
	if _, err := ParseManifest("application/x", keys); err == nil || !strings.Contains(err.Error(), "keys") {
		t.Errorf("parsing too many keys = %v, want an error about keys", err)
	}

	body := bytes.Replace(many(MaxManifest/3-100), []byte(`"config":{},`), nil, 1)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := ParseManifest("application/x", body); err != nil {
		t.Error(err)
	}
	runtime.ReadMemStats(&after)
	if made := (after.TotalAlloc - before.TotalAlloc) >> 20; made > 400 {
		t.Errorf("%d MiB were allocated for a manifest of an unknown type, want at most 400", made)
	}
}

func TestWrongTypeIsReportedWithoutControlCharacters(t *testing.T) {
	_, err := ParseManifest(TypeOCIManifest, []byte(`{"annotations":{"a\n\u001b":1}}`))

	const want = `the field "annotations.a\n\x1b" can't be a JSON number`
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("ParseManifest = %q, want an error with %q", err, want)
	}
}
