// Package cafile reads certificates and keys in PEM format. The standard library silently skips the blocks that it
// can't read, which shows up much later as a certificate from an unknown authority. Start with Blocks, on which all
// other functions build.
package cafile

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"pier/internal/textfile"
)

// maxFileSize is the maximum size of a PEM file, in bytes. A system's whole list of CAs has about a tenth of that.
const maxFileSize = 4 << 20

const certificateType = "CERTIFICATE"

var errNoCertificate = errors.New("no PEM certificate was found; convert a binary DER file with " +
	"`openssl x509 -inform der -in FILE`, and a PKCS #7 file with `openssl pkcs7 -print_certs -in FILE`")

// Certificates returns the certificates in a PEM text, and ignores well-formed blocks of other types. It fails if there
// is no certificate, or if a block is malformed. Even then, it returns the certificates that it could read.
func Certificates(text string) ([]*x509.Certificate, error) {
	blocks, err := Blocks(text)
	if errors.Is(err, ErrNoBlock) {
		return nil, errNoCertificate
	}

	var certificates []*x509.Certificate
	for _, block := range onlyCertificates(blocks) {
		certificate, parseErr := ParseCertificate(block)
		if parseErr != nil {
			err = cmp.Or(err, parseErr)
			continue
		}
		certificates = append(certificates, certificate)
	}

	if len(certificates) == 0 {
		return nil, cmp.Or(err, errNoCertificate)
	}
	return certificates, err
}

// ParseCertificate parses the certificate in a block. The error names the block's line.
func ParseCertificate(block Block) (*x509.Certificate, error) {
	if block.Type != certificateType {
		return nil, block.Errorf("this block is not a certificate but %.40s", block.Type)
	}

	certificate, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, block.Errorf("this certificate is malformed (%w); replace it, or convert it with "+
			"`openssl pkcs7 -print_certs -in FILE` if it is in PKCS #7 format", err)
	}
	return certificate, nil
}

func onlyCertificates(blocks []Block) []Block {
	return slices.DeleteFunc(slices.Clone(blocks), func(b Block) bool { return b.Type != certificateType })
}

// AddTo adds the result of Certificates to a pool, and returns its error.
func AddTo(pool *x509.CertPool, text string) error {
	certificates, err := Certificates(text)
	for _, certificate := range certificates {
		pool.AddCert(certificate)
	}

	return err
}

// SystemRootsWith returns the system's CAs, if they are available, plus the certificates in a PEM text. It ignores what
// it can't read, so the text must have passed Check or ReadCA.
func SystemRootsWith(text string) *x509.CertPool {
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}

	_ = AddTo(roots, text)
	return roots
}

// Check validates a CA that is about to be stored, and accepts the empty text, which stands for none. Besides the
// errors of Certificates, it refuses certificates that would be ignored, and private keys, because CAs are shown to
// users.
func Check(text string) error {
	if text == "" {
		return nil
	}

	if _, err := Certificates(text); err != nil {
		return err
	}

	blocks, err := checkedBlocks(text)
	if i := slices.IndexFunc(blocks, Block.IsPrivate); i >= 0 {
		return blocks[i].Errorf("this is a private key; give only the certificates")
	}
	return err
}

// displacedMarker matches a BEGIN or an END that isn't at the beginning of its line.
var displacedMarker = regexp.MustCompile(`.-----(BEGIN|END)`)

// Standardize returns a CA in a form that other programs, and nodes of the previous version, can read too. It rewrites
// only a valid CA with a block that is indented, is commented out, or follows a byte order mark.
func Standardize(text string) string {
	if !displacedMarker.MatchString(text) || Check(text) != nil {
		return text
	}

	blocks, _ := Blocks(text)
	return Format(onlyCertificates(blocks))
}

// wrappedCertificates maps the types of other blocks that hold certificates to the command that extracts them.
var wrappedCertificates = map[string]string{
	"PKCS7":               "openssl pkcs7 -print_certs",
	"TRUSTED CERTIFICATE": "openssl x509",
	"X509 CERTIFICATE":    "openssl x509",
}

// dashesReadAsUTF16 is what the dashes of a block in UTF-8 turn into at the end of a file in UTF-16.
const dashesReadAsUTF16 = "\u2d2d\u2d2d"

var errMixed = errors.New("the file continues in another encoding or in binary form; save each part as PEM in UTF-8")

// checkedBlocks is like Blocks, but also fails if certificates would pass for comments, or for blocks of no interest.
func checkedBlocks(text string) ([]Block, error) {
	blocks, err := Blocks(text)
	if err != nil {
		return nil, err
	}

	for i, line := range strings.Split(text, "\n") {
		if strings.Contains(line, "\x00") || strings.Contains(line, dashesReadAsUTF16) {
			return nil, lineError(i+1, errMixed)
		}
	}

	for _, block := range blocks {
		if command, isWrapped := wrappedCertificates[block.Type]; isWrapped {
			return nil, block.Errorf("Pier can't read a block of the type %s; convert it with `%s -in FILE`",
				block.Type, command)
		}
	}

	return blocks, nil
}

// ReadFile returns all blocks of a PEM file, of which there is at least one. Its errors name the file, and wrap those
// of os.Open.
func ReadFile(path string) ([]Block, error) {
	file, err := textfile.Read(path, maxFileSize)
	if err != nil {
		return nil, err
	}

	blocks, err := checkedBlocks(file.Text)
	if errors.Is(err, ErrNoBlock) {
		err = fmt.Errorf("%w; save a text file as UTF-8, and convert a binary file in DER or PKCS #7 format with "+
			"`openssl x509`, `openssl pkcs7 -print_certs` or `openssl pkey`, adding `-inform der -in FILE`", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	return blocks, nil
}

// ReadCA returns the certificates of a PEM file as text, without the comments and the other blocks, such as a private
// key. It returns "" if path is empty, and otherwise fails like ReadFile and Certificates.
func ReadCA(path string) (string, error) {
	if path == "" {
		return "", nil
	}

	blocks, err := ReadFile(path)
	if err != nil {
		return "", err
	}

	blocks = onlyCertificates(blocks)
	if len(blocks) == 0 {
		return "", fmt.Errorf("%s: %w", path, errNoCertificate)
	}

	for _, block := range blocks {
		if _, err := ParseCertificate(block); err != nil {
			return "", fmt.Errorf("%s: %w", path, err)
		}
	}

	return Format(blocks), nil
}
