package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"pier/internal/disk"
)

// recordPath is the file that lists the files that pier wrote on a client.
const recordPath = "/etc/pier/setup.json"

// clientFile is a file in the configuration of another program.
type clientFile struct {
	program, path string
	content       []byte
}

// clientFiles writes and removes files on a client. It records their checksums, so that it can tell them from other
// files.
type clientFiles struct {
	root    string
	dryRun  bool
	out     io.Writer
	written map[string]string // checksums by path
}

func openClientFiles(root string, dryRun bool, out io.Writer) (*clientFiles, error) {
	c := &clientFiles{root: root, dryRun: dryRun, out: out}
	data, err := c.read(recordPath)
	if data != nil && json.Unmarshal(data, &c.written) != nil {
		err = fmt.Errorf("%s is damaged; remove it, and try again", filepath.Join(root, recordPath))
	}
	if c.written == nil {
		c.written = map[string]string{}
	}
	return c, err
}

func checksum(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// read returns the content of a file, or nil if there is no such file. A link without a target counts as an empty file.
func (c *clientFiles) read(path string) ([]byte, error) {
	path = filepath.Join(c.root, path)
	data, err := os.ReadFile(path)
	if !errors.Is(err, os.ErrNotExist) {
		return data, err
	}
	if _, err := os.Lstat(path); err == nil {
		return []byte{}, nil
	}
	return nil, nil
}

// conflict returns the content that writing f would destroy, or nil if pier wrote that content itself.
func (c *clientFiles) conflict(f clientFile) ([]byte, error) {
	old, err := c.read(f.path)
	if err != nil || bytes.Equal(old, f.content) || c.written[f.path] == checksum(old) {
		return nil, err
	}
	return old, nil
}

// write writes a file and records it. If the file has the content already, it doesn't become pier's.
func (c *clientFiles) write(f clientFile) error {
	if c.dryRun {
		fmt.Fprintf(c.out, "\n# %s: %s\n%s", f.program, f.path, f.content)
		return nil
	}
	path := filepath.Join(c.root, f.path)
	if old, _ := c.read(f.path); bytes.Equal(old, f.content) {
		fmt.Fprintf(c.out, "%s is up to date (%s)\n", path, f.program)
		return nil
	}
	if err := writePublic(path, f.content); err != nil {
		return err
	}
	fmt.Fprintf(c.out, "wrote %s (%s)\n", path, f.program)
	c.written[f.path] = checksum(f.content)
	return c.save()
}

// remove removes the recorded files that match. It keeps a file that was edited since.
func (c *clientFiles) remove(match func(path string) bool) error {
	for _, name := range slices.Sorted(maps.Keys(c.written)) {
		if !match(name) {
			continue
		}
		path := filepath.Join(c.root, name)
		data, err := c.read(name)
		switch {
		case data == nil:
		case checksum(data) != c.written[name]:
			fmt.Fprintf(c.out, "kept %s, since it was edited\n", path)
		case c.dryRun:
			fmt.Fprintf(c.out, "would remove %s\n", path)
		default:
			if err = os.Remove(path); err == nil {
				fmt.Fprintf(c.out, "removed %s\n", path)
			}
		}
		if err != nil {
			return err
		}
		delete(c.written, name)
	}
	return c.save()
}

// undo removes all recorded files.
func (c *clientFiles) undo() error {
	if len(c.written) == 0 {
		fmt.Fprintln(c.out, "pier has written no files on this machine")
		return nil
	}
	if err := c.remove(func(string) bool { return true }); err != nil {
		return err
	}
	fmt.Fprintln(c.out, "Remove any lines that you added to other files by hand, and restart k3s or CRI-O.")
	return nil
}

func (c *clientFiles) save() error {
	path := filepath.Join(c.root, recordPath)
	if c.dryRun {
		return nil
	}
	if len(c.written) == 0 {
		return os.RemoveAll(path) // unlike Remove, it accepts a missing file
	}
	data, err := json.MarshalIndent(c.written, "", "  ")
	if err != nil {
		return err
	}
	return writePublic(path, append(data, '\n'))
}

// writePublic writes a file that all users can read.
func writePublic(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return disk.WriteSharedFile(path, func(f *os.File) error {
		_, err := f.Write(content)
		return errors.Join(err, f.Chmod(0o644))
	})
}
