package inspect

import (
	"archive/zip"
	"bufio"
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/fxamacker/cbor/v2"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/jsonlimit"
	"pier/internal/oci"
)

// Clients choose names and media types freely. Docker and Podman run an image even if it has a subject, and Podman
// unpacks a layer even if it has the media type of a signature. Only the content can therefore prove that a manifest is
// a document, whereas declared types can merely make that proof fail. The functions in this file do no I/O of their
// own.

// Format is what the content of a layer has been proven to be.
type Format int

// These are the formats, from the least to the most specific.
const (
	// FormatUnknown is anything else, such as an archive or a program.
	FormatUnknown Format = iota
	// FormatDocument is UTF-8 text without control characters other than white space, or a COSE signature.
	FormatDocument
	// FormatJSON is such text that begins like a JSON object. A full parser would need memory for each long string.
	FormatJSON
)

// LayerFormat returns the Format that all layers of an image manifest must at least have, so that no container runtime
// can run that manifest. The result is FormatJSON if a runtime could take the configuration for that of an image, as
// with the attachments of cosign 2 and BuildKit. It is FormatUnknown otherwise.
//
// ok is false if no layers can rule out an image: the configuration doesn't parse, is ambiguous or starts a process, or
// the manifest leads to content other than its own blobs. A runtime doesn't fetch a layer if it already has the one
// that the configuration names.
func (m Manifest) LayerFormat(mediaType string, config []byte) (needed Format, ok bool) {
	if !IsImageManifest(mediaType) || leadsElsewhere(m.Config) || slices.ContainsFunc(m.Layers, leadsElsewhere) {
		return FormatUnknown, false
	}

	var fields runtimeFields
	if len(config) > 0 && (jsonlimit.Unmarshal(config, &fields, maxDecodedConfig) != nil || isAmbiguous(config)) {
		return FormatUnknown, false
	}
	if fields.startsProcess() || fields.borrowsLayers(m.Layers) {
		return FormatUnknown, false
	}

	// In a Docker manifest, Podman treats any configuration as an image configuration.
	if fields.RootFS != nil || mediaType == oci.TypeDockerManifest || MayBeImageConfig(m.Config.MediaType) {
		return FormatJSON, true
	}
	return FormatUnknown, true
}

// isAmbiguous reports whether an object in a valid JSON text has a key twice, ignoring case as Go's decoder does. Each
// decoder merges such keys in its own way, so a runtime might see a field that Pier doesn't.
func isAmbiguous(text []byte) bool {
	decoder := jsontext.NewDecoder(bytes.NewBuffer(text), json.DefaultOptionsV1())
	keysByDepth := make(map[int]map[string]bool)

	for {
		token, err := decoder.ReadToken()
		if err != nil {
			return err != io.EOF
		}

		depth := decoder.StackDepth()
		container, length := decoder.StackIndex(depth)
		if isKey := container == jsontext.KindBeginObject && length%2 == 1; !isKey {
			continue
		}
		if isFirst := length == 1; isFirst {
			keysByDepth[depth] = make(map[string]bool)
		}

		folded := strings.ToLower(strings.ToUpper(token.String()))
		if keysByDepth[depth][folded] {
			return true
		}
		keysByDepth[depth][folded] = true
	}
}

// runtimeFields are the parts of a configuration that make it an image.
type runtimeFields struct {
	RootFS *v1.RootFS
	Config struct {
		Entrypoint, Cmd, Env, OnBuild []string
		Healthcheck                   *struct{}
	}
}

func (f runtimeFields) startsProcess() bool {
	settings := slices.Concat(f.Config.Entrypoint, f.Config.Cmd, f.Config.Env, f.Config.OnBuild)
	return len(settings) > 0 || f.Config.Healthcheck != nil
}

func (f runtimeFields) borrowsLayers(own []oci.Descriptor) bool {
	if f.RootFS == nil {
		return false
	}

	isOwn := make(map[digest.Digest]bool)
	for _, layer := range own {
		isOwn[layer.Digest] = true
	}
	return slices.ContainsFunc(f.RootFS.DiffIDs, func(d digest.Digest) bool { return !isOwn[d] })
}

// manifestTypes are parts of the media types whose content a client reads for further references.
var manifestTypes = []string{
	"vnd.oci.image.manifest", "vnd.oci.image.index", "vnd.docker.distribution.manifest", ".artifact.manifest",
}

// leadsElsewhere reports whether a descriptor can make a client use content other than its blob. containerd follows
// any descriptor that claims to be a manifest. Its snapshotters and Podman also look up a layer's files by the
// annotations of lazy or partial pulls.
func leadsElsewhere(blob oci.Descriptor) bool {
	mediaType := strings.ToLower(blob.MediaType)
	if slices.ContainsFunc(manifestTypes, func(part string) bool { return strings.Contains(mediaType, part) }) {
		return true
	}

	for name := range blob.Annotations {
		if strings.HasPrefix(name, "containerd.io/snapshot") || strings.HasPrefix(name, "io.github.containers.") {
			return true
		}
	}
	return false
}

const (
	// tarBlock is the size of a tar header. Headers begin at multiples of it.
	tarBlock = 512
	// maxCOSE is the size in bytes of the largest COSE signature, with its certificates and its timestamp.
	maxCOSE = 256 << 10
	// coseStart is the CBOR tag of a COSE_Sign1 message, followed by the head of its array of four fields.
	coseStart = "\xd2\x84"
)

// ReadFormat reads a layer, and returns its Format. It needs little memory however large the layer is, and fails only
// if reading does.
func ReadFormat(layer io.Reader) (Format, error) {
	reader := bufio.NewReaderSize(layer, 128*tarBlock)

	start, err := reader.Peek(len(coseStart))
	if err != nil && !errors.Is(err, io.EOF) {
		return FormatUnknown, err
	}

	if string(start) == coseStart {
		message, err := io.ReadAll(io.LimitReader(reader, maxCOSE+1))
		if err != nil || len(message) > maxCOSE || !isCOSE(message) {
			return FormatUnknown, err
		}
		return FormatDocument, nil
	}

	format := FormatDocument
	if len(start) == 0 || start[0] == '{' {
		format = FormatJSON
	}

	if isText, err := readText(reader); !isText {
		return FormatUnknown, err
	}
	return format, nil
}

// readText reports whether a layer consists of printable characters and white space. No compressed file and no
// executable does, but a tar archive can.
func readText(reader *bufio.Reader) (bool, error) {
	// checked counts the bytes of the next block that belong to the last character of the previous one.
	checked := 0

	for {
		ahead, err := reader.Peek(tarBlock + utf8.UTFMax)
		if err != nil && !errors.Is(err, io.EOF) {
			return false, err
		}
		if len(ahead) == 0 {
			return true, nil
		}
		if isTarHeader(ahead) {
			return false, nil
		}

		size := min(len(ahead), tarBlock)
		for checked < size {
			character, length := utf8.DecodeRune(ahead[checked:])
			isInvalid := character == utf8.RuneError && length == 1
			isControl := character < ' ' && character != '\t' && character != '\n' && character != '\r'
			if isInvalid || isControl {
				return false, nil
			}
			checked += length
		}

		checked -= size
		_, _ = reader.Discard(size) // These bytes are in the buffer.
	}
}

// isTarHeader reports whether data begins with a block that has the checksum of a tar header. That checksum is all that
// the oldest format requires, and GNU tar skips ahead to the first block that has it. Some programs sum signed bytes.
// The source is "ustar Interchange Format" in the POSIX specification of pax.
func isTarHeader(data []byte) bool {
	const checksumStart, checksumEnd = 148, 156
	if len(data) < tarBlock {
		return false
	}

	words := bytes.FieldsFunc(data[checksumStart:checksumEnd], func(c rune) bool { return c <= ' ' })
	if len(words) == 0 {
		return false
	}

	// Python's tarfile also accepts the number as a literal of that language.
	digits := strings.ReplaceAll(strings.ReplaceAll(strings.ToLower(string(words[0])), "0o", ""), "_", "")
	claimed, err := strconv.ParseInt(digits, 8, 64)
	if err != nil {
		return false
	}

	var unsigned, signed int64
	for i, b := range data[:tarBlock] {
		if i >= checksumStart && i < checksumEnd {
			b = ' '
		}
		unsigned += int64(b)
		signed += int64(int8(b))
	}
	return claimed == unsigned || claimed == signed
}

// isCOSE reports whether every byte of a message belongs to one of the fields of a COSE_Sign1 structure (RFC 9052,
// section 4.2) whose payload is JSON, as in the signatures of Notation. The other fields are opaque, so the message
// must not be readable as an archive either.
func isCOSE(message []byte) bool {
	var protected, payload, signature []byte
	var unprotected map[any]cbor.RawMessage

	rest := message[len(coseStart):]
	for _, field := range []any{&protected, &unprotected, &payload, &signature} {
		if len(rest) == 0 {
			break
		}

		var err error
		if rest, err = cbor.UnmarshalFirst(rest, field); err != nil {
			return false
		}
	}

	hasJSONPayload := len(payload) == 0 || json.Valid(payload)
	return len(rest) == 0 && hasJSONPayload && !isArchive(message)
}

// isArchive reports whether tar or unzip would find files in data. Both accept other content before an archive.
func isArchive(data []byte) bool {
	for block := range slices.Chunk(data, tarBlock) {
		if isTarHeader(block) {
			return true
		}
	}

	_, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	return !errors.Is(err, zip.ErrFormat)
}
