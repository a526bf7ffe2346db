package image

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
)

// Pad adds about 420 KB of nested lists to a manifest. A registry accepts the result, and clients ignore the addition,
// but it is too dense for a decoder with a memory limit.
func Pad(manifest []byte) []byte {
	nested := strings.Repeat("[", 60) + strings.Repeat("]", 60)
	padding := strings.Repeat(nested+",", 3500)

	return fmt.Appendf(nil, `%s,"padding":[%s0]}`, bytes.TrimSuffix(manifest, []byte("}")), padding)
}

// PrintableTar returns a tar archive of one file that has no control characters, apart from those in its arguments.
// The archive begins with the file's name, and has the original format of Unix V7.
func PrintableTar(name, content string) []byte {
	// The fields are the name, the mode, the owner, the group, the size, the time, the checksum, the type and the rest.
	header := fmt.Appendf(nil, "%-100s%-8s%-8s%-8s%-12o%-12s%8s0%355s", name, "755", "0", "0", len(content), "0", "", "")

	sum := 0
	for _, b := range header {
		sum += int(b)
	}
	copy(header[148:], fmt.Sprintf("%o", sum))

	return slices.Concat(header, []byte(content), bytes.Repeat([]byte(" "), -len(content)&511))
}

// COSE returns a COSE_Sign1 message (RFC 9052), with headers like those of Notation. Each argument must be shorter than
// 64 KiB.
func COSE(payload, signature []byte) []byte {
	byteString := func(content []byte) []byte {
		return append(binary.BigEndian.AppendUint16([]byte{0x59}, uint16(len(content))), content...)
	}

	protected := byteString([]byte{0xa1, 0x01, 0x26})                                // {alg: ES256}
	unprotected := append([]byte{0xa1, 0x18, 0x21, 0x81}, byteString([]byte{48})...) // {x5chain: [certificate]}

	return slices.Concat([]byte{0xd2, 0x84}, protected, unprotected, byteString(payload), byteString(signature))
}
