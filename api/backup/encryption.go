package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"pier/internal/textfile"
)

// recipientsFile lists the age recipients of an encrypted target. Backups share their blobs, so they must all be
// encrypted to the same recipients.
const recipientsFile = "recipients"

// keys holds the age keys that the user supplied: recipients for encrypting, and identities for decrypting.
type keys struct {
	names      []string // the recipients in text form, sorted and without duplicates
	recipients []age.Recipient
	identities []age.Identity
}

// parseKeys parses the recipients and reads the identity file.
func (o Options) parseKeys() (keys, error) {
	var k keys

	if len(o.EncryptTo) > 0 {
		for _, name := range o.EncryptTo {
			k.names = append(k.names, textfile.Trim(name))
		}
		slices.Sort(k.names)
		k.names = slices.Compact(k.names)

		recipients, err := age.ParseRecipients(strings.NewReader(strings.Join(k.names, "\n")))
		if err != nil {
			return keys{}, fmt.Errorf("the recipient must be an age public key such as age1…: %w", err)
		}
		k.recipients = recipients
	}

	if o.Identity != "" {
		identities, err := readIdentities(o.Identity)
		if err != nil {
			return keys{}, err
		}
		k.identities = identities
	}

	return k, nil
}

// readIdentities reads the private keys in a file that age-keygen has written.
func readIdentities(path string) ([]age.Identity, error) {
	file, err := textfile.Read(path, textfile.MaxSecret)
	if err != nil {
		return nil, err
	}

	var identities []age.Identity
	for entry, err := range file.Entries() {
		if err != nil {
			return nil, err
		}

		// The library's error would count from this line, and may quote a part of the key.
		parsed, err := age.ParseIdentities(strings.NewReader(entry.Text))
		if err != nil {
			return nil, file.Errorf(entry.Line, "want a whole age private key, which begins with AGE-SECRET-KEY-")
		}
		identities = append(identities, parsed...)
	}

	if len(identities) == 0 {
		return nil, fmt.Errorf("%s has no age private key; use the file that age-keygen has written", path)
	}
	return identities, nil
}

// CheckKeys returns the error with which Open would refuse the keys in o, without accessing a target.
func (o Options) CheckKeys() error {
	_, err := o.parseKeys()
	return err
}

// encryptedTo returns the recipients that the target lists in its recipientsFile, or nil if it has no such file.
func (t *Target) encryptedTo(ctx context.Context) ([]string, error) {
	data, err := read(ctx, t, recipientsFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return strings.Fields(string(data)), err
}

// protection says how the existing contents of a target are encrypted. The zero value stands for an empty target.
type protection struct {
	isPlain, isEncrypted bool
	// recipients is empty for encrypted contents if the recipients file is lost, and no summary repeats it.
	recipients []string
	// hasFile is true if the recipients file exists.
	hasFile bool
}

// protection goes by the contents if the recipients file is missing, because that is among the oldest files, which a
// lifecycle rule deletes first.
func (t *Target) protection(ctx context.Context) (protection, error) {
	recipients, err := t.encryptedTo(ctx)
	if err != nil || len(recipients) > 0 {
		return protection{isEncrypted: true, recipients: recipients, hasFile: true}, err
	}

	newest, err := t.Find(ctx, time.Time{})
	if err != nil && !errors.Is(err, errNoBackup) {
		return protection{}, err
	}
	if len(newest.Recipients) > 0 {
		return protection{isEncrypted: true, recipients: newest.Recipients}, nil
	}

	var found protection
	for _, folder := range append([]string{newest.folder()}, blobFolders()...) {
		err := t.scan(ctx, folder, func(name string, _ int64) {
			d, isBlob := blobOf(folder + "/" + name)
			found.isEncrypted = found.isEncrypted || strings.HasSuffix(name, ageSuffix)
			found.isPlain = found.isPlain || name == stateFile || (isBlob && name == d.Encoded())
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return protection{}, err
		}
		if found.isEncrypted || found.isPlain {
			break
		}
	}
	return found, nil
}

// check returns an error unless new files for these recipients, which may be none, fit the existing ones.
func (p protection) check(recipients []string) error {
	hasOtherKeys := len(p.recipients) > 0 && !slices.Equal(p.recipients, recipients)

	switch {
	case hasOtherKeys, p.isEncrypted && len(recipients) == 0:
		return fmt.Errorf("this target is encrypted to %s; use the same --encrypt-to, or another target",
			describeRecipients(p.recipients))
	case p.isPlain && len(recipients) > 0:
		return errors.New("this target has backups that aren't encrypted; use another one for encrypted backups")
	}
	return nil
}

func describeRecipients(recipients []string) string {
	return cmp.Or(strings.Join(recipients, " and "), "a key that it no longer names")
}

// encrypted returns the backend for writing states and blobs. The backend encrypts them if the user supplied age
// recipients (public keys). encrypted fails unless the target's existing backups were made with the same recipients.
func (t *Target) encrypted(ctx context.Context) (files, error) {
	existing, err := t.protection(ctx)
	if err != nil {
		return nil, err
	}
	if err := existing.check(t.names); err != nil {
		return nil, err
	}
	if len(t.names) == 0 {
		return t.files, nil
	}

	if existing.isEncrypted && len(existing.recipients) == 0 {
		if err := t.distrustBlobs(ctx); err != nil {
			return nil, err
		}
	}
	if !existing.hasFile {
		if err := t.put(ctx, recipientsFile, []byte(strings.Join(t.names, "\n")+"\n")); err != nil {
			return nil, err
		}
	}

	size, err := measureHeader(t.recipients)
	if err != nil {
		return nil, err
	}

	return encryption{files: t.files, keys: t.keys, headerSize: size}, nil
}

// distrustBlobs makes the next backups copy all blobs again. An age file doesn't reveal its recipients, so a backup
// that reused such a file might not open with its own key.
func (t *Target) distrustBlobs(ctx context.Context) error {
	if t.OnWarning != nil {
		t.OnWarning("the target no longer names its key, so all layers are copied again; if --encrypt-to has changed, " +
			"the older backups now need an identity file with both the old and the new key")
	}

	for _, folder := range blobFolders() {
		names, err := listFolder(ctx, t, folder)
		if err != nil {
			return err
		}

		for name := range names {
			t.OnStep.report(0, UnknownTotal, "marking the files with an unknown key")

			d, isBlob := blobOf(folder + "/" + name)
			if !isBlob || !strings.HasSuffix(name, ageSuffix) {
				continue
			}
			if err := t.put(ctx, blobFile(d)+damagedSuffix, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// measureHeader returns the size in bytes of the age header for these recipients. It encrypts an empty file, which
// consists of the header and a single authentication tag.
func measureHeader(recipients []age.Recipient) (int64, error) {
	var ciphertext bytes.Buffer
	w, err := age.Encrypt(&ciphertext, recipients...)
	if err != nil {
		return 0, err
	}
	if err := w.Close(); err != nil {
		return 0, err
	}

	return int64(ciphertext.Len()) - tagSize, nil
}

// decrypted returns the backend for reading states and blobs. The backend decrypts them if the target is encrypted. In
// that case, decrypted fails unless one of the user's age identities (private keys) matches.
func (t *Target) decrypted(ctx context.Context) (files, error) {
	recipients, err := t.encryptedTo(ctx)
	if err != nil {
		return nil, err
	}
	if len(recipients) == 0 && len(t.identities) == 0 {
		return withoutKey{t.files}, nil
	}

	decrypting := encryption{files: t.files, keys: t.keys}
	for _, identity := range t.identities {
		if slices.Contains(recipients, recipient(identity)) {
			return decrypting, nil
		}
	}

	// The list of recipients may be lost or damaged, so check whether the identities can decrypt any backup's state.
	points, err := listFolder(ctx, t, "points")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	isEncrypted := len(recipients) > 0
	for name := range points {
		state, err := decrypting.open(ctx, path.Join("points", name, stateFile))
		switch {
		case err == nil:
			return decrypting, state.Close()
		case errors.Is(err, ErrDamaged):
			// The age library reports a wrong key in the same way as a damaged file.
			isEncrypted = true
		case !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
	}

	if !isEncrypted {
		return t.files, nil
	}

	return nil, needsKey(recipients)
}

var errNeedsKey = errors.New(
	"add --identity (or --blob-source-identity on a node) with the path to a matching private key")

func needsKey(recipients []string) error {
	return fmt.Errorf("this target is encrypted to %s; %w", describeRecipients(recipients), errNeedsKey)
}

// withoutKey reads a target that names no recipients. It doesn't call a file missing if that exists in encrypted form.
type withoutKey struct{ files }

func (w withoutKey) open(ctx context.Context, name string) (io.ReadCloser, error) {
	plain, plainErr := w.files.open(ctx, name)
	if !errors.Is(plainErr, fs.ErrNotExist) {
		return plain, plainErr
	}

	encrypted, err := w.files.open(ctx, name+ageSuffix)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, plainErr
	case err != nil:
		return nil, err
	}
	return nil, errors.Join(needsKey(nil), encrypted.Close())
}

// recipient returns the public key that belongs to an age identity, or "" for an unknown kind of identity.
func recipient(i age.Identity) string {
	switch i := i.(type) {
	case *age.X25519Identity:
		return i.Recipient().String()
	case *age.HybridIdentity:
		return i.Recipient().String()
	}
	return ""
}

// encryption wraps a backend to encrypt the contents of its files with age. File names and sizes remain visible.
type encryption struct {
	files
	keys
	headerSize int64 // the size in bytes of each file's age header, including the nonce
}

// An age file consists of a header and chunks of up to chunkSize bytes, each followed by an authentication tag. The
// size of the ciphertext can therefore be computed from that of the plaintext. See https://age-encryption.org/v1.
const (
	ageSuffix = ".age"
	chunkSize = 64 << 10
	tagSize   = 16
)

func (e encryption) write(ctx context.Context, name string, size int64, fill func(io.Writer) error) error {
	chunks := max((size+chunkSize-1)/chunkSize, 1) // Even an empty file has one chunk.
	encryptedSize := e.headerSize + size + chunks*tagSize

	return e.files.write(ctx, name+ageSuffix, encryptedSize, func(w io.Writer) error {
		plaintext, err := age.Encrypt(w, e.recipients...)
		if err != nil {
			return err
		}
		if err := fill(plaintext); err != nil {
			return err
		}

		return plaintext.Close()
	})
}

// scan reports the names and sizes that the files had before they were encrypted.
func (e encryption) scan(ctx context.Context, folder string, visit func(name string, size int64)) error {
	const encryptedChunkSize = chunkSize + tagSize

	return e.files.scan(ctx, folder, func(name string, encryptedSize int64) {
		payloadSize := encryptedSize - e.headerSize
		chunks := (payloadSize + encryptedChunkSize - 1) / encryptedChunkSize
		visit(strings.TrimSuffix(name, ageSuffix), payloadSize-chunks*tagSize)
	})
}

func (e encryption) open(ctx context.Context, name string) (io.ReadCloser, error) {
	f, err := e.files.open(ctx, name+ageSuffix)
	if err != nil {
		return nil, err
	}

	d := &decryption{Closer: f, file: watchedReader{Reader: f}}
	d.plain, err = age.Decrypt(&d.file, e.identities...)
	if err != nil {
		return nil, errors.Join(d.explain(err), f.Close())
	}

	return d, nil
}

// decryption reads the plaintext of an encrypted file. It distinguishes a corrupt file from a failure to read it.
type decryption struct {
	io.Closer
	file  watchedReader
	plain io.Reader
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func (d *decryption) Read(p []byte) (int, error) {
	n, err := d.plain.Read(p)
	return n, d.explain(err)
}

// explain returns the reason why the file couldn't be read, or else wraps a failure to decrypt it in ErrDamaged.
func (d *decryption) explain(err error) error {
	switch {
	case d.file.err != nil:
		return d.file.err
	case err == nil || err == io.EOF:
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}
