package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"filippo.io/age"
)

// recipientsFile lists the recipients of an encrypted target, so that all runs encrypt to the same recipients.
const recipientsFile = "recipients"

// keys are the age keys that a user gave.
type keys struct {
	names      []string // of the recipients, sorted
	recipients []age.Recipient
	identities []age.Identity
}

func (o Options) parse() (k keys, err error) {
	if len(o.EncryptTo) > 0 {
		k.names = slices.Compact(slices.Sorted(slices.Values(o.EncryptTo)))
		if k.recipients, err = age.ParseRecipients(strings.NewReader(strings.Join(k.names, "\n"))); err != nil {
			return k, fmt.Errorf("a recipient is a public key such as age1…: %w", err)
		}
	}
	if o.Identity != "" {
		f, err := os.Open(o.Identity)
		if err != nil {
			return k, err
		}
		defer func() { _ = f.Close() }()
		if k.identities, err = age.ParseIdentities(f); err != nil {
			return k, fmt.Errorf("read %s: %w", o.Identity, err)
		}
	}
	return k, nil
}

// encryptedTo returns the recipients of the target's files.
func (t *Target) encryptedTo(ctx context.Context) ([]string, error) {
	data, err := read(ctx, t, recipientsFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return strings.Fields(string(data)), err
}

// encrypted returns the storage to write states and blobs to. If the user gave recipients, it encrypts what is written.
// It refuses a target with files that were encrypted differently.
func (t *Target) encrypted(ctx context.Context) (files, error) {
	old, err := t.encryptedTo(ctx)
	if err != nil {
		return nil, err
	}
	if len(t.names) == 0 && len(old) == 0 {
		return t.files, nil
	}
	if len(old) == 0 {
		for _, folder := range append(blobFolders(), "points") {
			if there, err := t.list(ctx, folder); err != nil || len(there) > 0 {
				return nil, errors.Join(err,
					errors.New("this target has backups that aren't encrypted; use another one for encrypted backups"))
			}
		}
		if err := write(ctx, t, recipientsFile, []byte(strings.Join(t.names, "\n")+"\n")); err != nil {
			return nil, err
		}
	} else if !slices.Equal(t.names, old) {
		return nil, fmt.Errorf("this target is encrypted to %s; use the same --encrypt-to, or another target",
			strings.Join(old, " and "))
	}
	var empty bytes.Buffer
	w, err := age.Encrypt(&empty, t.recipients...)
	if err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return encryption{files: t.files, keys: t.keys, header: int64(empty.Len()) - tagSize}, nil
}

// decrypted returns the storage to read states and blobs from. If the target is encrypted, it decrypts what is read.
func (t *Target) decrypted(ctx context.Context) (files, error) {
	recipients, err := t.encryptedTo(ctx)
	if err != nil || len(recipients) == 0 && len(t.identities) == 0 {
		return t.files, err
	}
	out := encryption{files: t.files, keys: t.keys}
	for _, i := range t.identities {
		if slices.Contains(recipients, recipient(i)) {
			return out, nil
		}
	}
	// The list of recipients may be lost or damaged, so try the identities with the states.
	points, err := t.list(ctx, "points")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	encrypted := len(recipients) > 0
	for name := range points {
		state, err := out.open(ctx, path.Join("points", name, stateFile))
		if err == nil {
			return out, state.Close()
		}
		if errors.Is(err, ErrDamaged) { // age reports a wrong key and a damaged file in the same way
			encrypted = true
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	if !encrypted {
		return t.files, nil
	}
	return nil, fmt.Errorf("this target is encrypted to %s; add --identity (for a node --blob-source-identity) "+
		"with the file of a matching private key", cmp.Or(strings.Join(recipients, " and "), "another key"))
}

func recipient(i age.Identity) string {
	switch i := i.(type) {
	case *age.X25519Identity:
		return i.Recipient().String()
	case *age.HybridIdentity:
		return i.Recipient().String()
	}
	return ""
}

// encryption encrypts the content of files. Their names and sizes can be read.
type encryption struct {
	files
	keys
	header int64 // size of the header, with the nonce
}

// An encrypted file consists of a header and chunks. Each chunk has a tag.
const (
	suffix    = ".age"
	chunkSize = 64 << 10
	tagSize   = 16
)

func (e encryption) write(ctx context.Context, name string, size int64, fill func(io.Writer) error) error {
	chunks := max((size+chunkSize-1)/chunkSize, 1)
	return e.files.write(ctx, name+suffix, e.header+size+chunks*tagSize, func(w io.Writer) error {
		plain, err := age.Encrypt(w, e.recipients...)
		if err != nil {
			return err
		}
		if err := fill(plain); err != nil {
			return err
		}
		return plain.Close()
	})
}

// list returns the names and sizes that the files had before they were encrypted.
func (e encryption) list(ctx context.Context, folder string) (map[string]int64, error) {
	stored, err := e.files.list(ctx, folder)
	out := make(map[string]int64, len(stored))
	for name, size := range stored {
		size -= e.header
		chunks := (size + chunkSize + tagSize - 1) / (chunkSize + tagSize)
		out[strings.TrimSuffix(name, suffix)] = size - chunks*tagSize
	}
	return out, err
}

func (e encryption) open(ctx context.Context, name string) (io.ReadCloser, error) {
	f, err := e.files.open(ctx, name+suffix)
	if err != nil {
		return nil, err
	}
	d := &decryption{file: f}
	if d.plain, err = age.Decrypt(readerFunc(d.readFile), e.identities...); err != nil {
		return nil, errors.Join(d.explain(err), f.Close())
	}
	return d, nil
}

// decryption is an encrypted file that is being read.
type decryption struct {
	file  io.ReadCloser
	plain io.Reader
	err   error // error from reading file
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func (d *decryption) readFile(p []byte) (n int, err error) {
	n, err = d.file.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		d.err = err
	}
	return n, err
}

func (d *decryption) Read(p []byte) (int, error) {
	n, err := d.plain.Read(p)
	return n, d.explain(err)
}

// explain reports a file as damaged if it could be read, but not decrypted.
func (d *decryption) explain(err error) error {
	if err == nil || err == io.EOF || d.err != nil {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

func (d *decryption) Close() error { return d.file.Close() }
