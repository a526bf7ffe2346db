package inspect_test

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"pier/images/inspect"
	"pier/internal/oci"
	"pier/test/kit/image"
)

func TestOnlyTextAndSignaturesAreDocuments(t *testing.T) {
	var compressed, zipped bytes.Buffer
	_ = gzip.NewWriter(&compressed).Close()

	archive := zip.NewWriter(&zipped)
	_, _ = archive.Create("main.tf")
	_ = archive.Close()

	printable := string(image.PrintableTar("{script", "echo hello\n"))
	if _, err := tar.NewReader(strings.NewReader(printable)).Next(); err != nil {
		t.Fatalf("the printable archive is no tar archive: %v", err)
	}

	forPython := printable[:148] + "0o" + printable[148:154] + printable[156:]

	cose := func(payload, signature string) string { return string(image.COSE([]byte(payload), []byte(signature))) }
	signature := cose(`{"targetArtifact":{}}`, "\x00\x01")
	toNextBlock := strings.Repeat("x", 512-len(cose("{}", "")))

	for name, test := range map[string]struct {
		layer string
		want  inspect.Format
	}{
		"an object":                       {"{\n\t\"a\": \"é\"\r\n}", inspect.FormatJSON},
		"nothing":                         {"", inspect.FormatJSON},
		"a list":                          {"[1]", inspect.FormatDocument},
		"SPDX":                            {"SPDXVersion: SPDX-2.3\n", inspect.FormatDocument},
		"characters across every block":   {strings.Repeat("한글😀 ", 1000), inspect.FormatDocument},
		"a long number":                   {strings.Repeat("0", 2000), inspect.FormatDocument},
		"a signature of Notation":         {signature, inspect.FormatDocument},
		"a late control character":        {"{" + strings.Repeat(" ", 100_000) + "\x00", inspect.FormatUnknown},
		"half a character":                {"a한"[:3], inspect.FormatUnknown},
		"gzip":                            {compressed.String(), inspect.FormatUnknown},
		"zstd without control characters": {"\x28\xb5\x2f\xfd  ", inspect.FormatUnknown},
		"a tar archive of text":           {printable, inspect.FormatUnknown},
		"a tar archive for Python":        {forPython, inspect.FormatUnknown},
		"a tar archive after a block":     {strings.Repeat("x", 512) + printable, inspect.FormatUnknown},
		"an archive that begins as COSE":  {"\xd2\x84" + compressed.String(), inspect.FormatUnknown},
		"an archive after a signature":    {signature + compressed.String(), inspect.FormatUnknown},
		"an archive as a payload":         {cose(compressed.String(), ""), inspect.FormatUnknown},
		"a zip file as a signature":       {cose("{}", zipped.String()), inspect.FormatUnknown},
		"a tar archive as a signature":    {cose("{}", toNextBlock+printable), inspect.FormatUnknown},
		"half of a field":                 {signature[:len(signature)-1], inspect.FormatUnknown},
	} {
		got, err := inspect.ReadFormat(iotest.HalfReader(strings.NewReader(test.layer)))
		if got != test.want || err != nil {
			t.Errorf("the format of %s = %d, %v, want %d", name, got, err, test.want)
		}
	}
}

func TestLayerThatCannotBeReadToItsEndIsNoDocument(t *testing.T) {
	for _, start := range []string{"", "{}", string(image.COSE([]byte("{}"), nil))} {
		got, err := inspect.ReadFormat(io.MultiReader(strings.NewReader(start), iotest.ErrReader(io.ErrUnexpectedEOF)))
		if got != inspect.FormatUnknown || !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("the format of a layer that fails after %q = %d, %v, want the error", start, got, err)
		}
	}
}

func TestConfigurationDecidesWhatTheLayersMustBe(t *testing.T) {
	const (
		imageType = "application/vnd.oci.image.config.v1+json"
		emptyType = "application/vnd.oci.empty.v1+json"
		anything  = "layers of any format"
		onlyJSON  = "layers of JSON"
		nothing   = "no layers"
	)

	for name, test := range map[string]struct {
		manifestType, configType, config, layerType, want string
	}{
		"ORAS":                        {oci.TypeOCIManifest, emptyType, `{}`, "text/plain", anything},
		"an empty file":               {oci.TypeOCIManifest, "x/y", ``, "text/plain", anything},
		"cosign 2":                    {oci.TypeOCIManifest, imageType, `{"rootfs":{"diff_ids":["own"]}}`, "x", onlyJSON},
		"the type of an image":        {oci.TypeOCIManifest, imageType, `{}`, "x", onlyJSON},
		"a file system":               {oci.TypeOCIManifest, emptyType, `{"rootfs":{}}`, "x", onlyJSON},
		"a Docker manifest":           {oci.TypeDockerManifest, emptyType, `{}`, "x", onlyJSON},
		"another manifest type":       {"x/y", emptyType, `{}`, "x", nothing},
		"no JSON":                     {oci.TypeOCIManifest, "x/y", `a: b`, "x", nothing},
		"a command":                   {oci.TypeOCIManifest, "x/y", `{"config":{"Cmd":["sh"]}}`, "x", nothing},
		"another image's layer":       {oci.TypeOCIManifest, "x/y", `{"rootfs":{"diff_ids":["other"]}}`, "x", nothing},
		"a layer that is a manifest":  {oci.TypeOCIManifest, emptyType, `{}`, oci.TypeDockerManifest, nothing},
		"a layer that is an index":    {oci.TypeOCIManifest, emptyType, `{}`, strings.ToUpper(oci.TypeOCIIndex), nothing},
		"a config that is a manifest": {oci.TypeOCIManifest, oci.TypeOCIManifest, `{}`, "x", nothing},
	} {
		manifest := decode(t, fmt.Sprintf(`{"config":{"mediaType":%q},"layers":[{"mediaType":%q,"digest":"own"}]}`,
			test.configType, test.layerType))

		got := nothing
		if needed, ok := manifest.LayerFormat(test.manifestType, []byte(test.config)); ok {
			got = map[inspect.Format]string{inspect.FormatUnknown: anything, inspect.FormatJSON: onlyJSON}[needed]
		}
		if got != test.want {
			t.Errorf("with %s, %s rule out an image, want %s", name, got, test.want)
		}
	}
}

func TestConfigurationWithARepeatedKeyProvesNothing(t *testing.T) {
	for config, want := range map[string]bool{
		`{"rootfs":{"diff_ids":["other"]},"rootfs":null}`:      false,
		`{"rootf\u017f":{"diff_ids":["other"]},"RootFS":null}`: false,
		`{"config":{"Cmd":["sh"],"cmd":[]}}`:                   false,
		`{"a":[{"a":1e999},{"a":"a"}],"b":"a"}`:                true,
	} {
		if _, got := decode(t, "{}").LayerFormat(oci.TypeOCIManifest, []byte(config)); got != want {
			t.Errorf("the configuration %s can rule out an image = %t, want %t", config, got, want)
		}
	}
}
