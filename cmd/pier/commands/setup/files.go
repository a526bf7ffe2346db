package setup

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

// recordPath is where `pier setup` records the paths and checksums of the files that it has written on this machine.
const recordPath = "/etc/pier/setup.json"

// clientFile is a configuration file that `pier setup` writes for a container tool.
type clientFile struct {
	program string
	path    string
	content []byte
}

// clientFiles writes and removes configuration files on a client machine. It records their checksums, so that it can
// tell its own files from those that someone else has written or edited.
type clientFiles struct {
	root   string
	dryRun bool
	out    io.Writer
	// written maps the path of each file that pier wrote to the checksum of its contents.
	written map[string]string

	// verbose makes the output name every file, and include the advice for clients that aren't installed.
	verbose bool
	// changed and unchanged count the files that this run has written, and those that were already up to date.
	changed, unchanged int
}

// openClientFiles loads the record of the files that earlier runs have written below root.
func openClientFiles(root string, dryRun bool, out io.Writer) (*clientFiles, error) {
	c := &clientFiles{root: root, dryRun: dryRun, out: out}

	data, err := c.read(recordPath)
	if data != nil {
		if err := json.Unmarshal(data, &c.written); err != nil {
			return nil, fmt.Errorf("%s is damaged; remove it, and try again", filepath.Join(root, recordPath))
		}
	}
	if err != nil {
		return nil, err
	}

	if c.written == nil {
		c.written = map[string]string{}
	}

	return c, nil
}

func checksum(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// read returns the contents of a file, or nil if the file doesn't exist. A dangling symbolic link counts as an empty
// file.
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

// list returns the sorted paths of the files in a directory, which need not exist.
func (c *clientFiles) list(dir string) ([]string, error) {
	entries, err := os.ReadDir(filepath.Join(c.root, dir))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}

	var paths []string
	for _, entry := range entries {
		if !entry.IsDir() {
			paths = append(paths, dir+"/"+entry.Name())
		}
	}
	return paths, nil
}

// conflict returns the existing contents that writing f would destroy. It returns nil if writing is safe, because the
// file is missing, is already up to date, or is unchanged since pier wrote it.
func (c *clientFiles) conflict(f clientFile) ([]byte, error) {
	existing, err := c.read(f.path)
	if err != nil {
		return nil, err
	}

	isOurs := c.written[f.path] == checksum(existing)
	if isOurs || bytes.Equal(existing, f.content) {
		return nil, nil
	}

	return existing, nil
}

// write writes a file and records its checksum. A file that already has the right contents isn't added to the record,
// so that --undo won't remove a file that someone else created.
func (c *clientFiles) write(f clientFile) error {
	if c.dryRun {
		fmt.Fprintf(c.out, "\n# %s: %s\n%s", f.program, f.path, f.content)
		return nil
	}

	path := filepath.Join(c.root, f.path)
	if old, _ := c.read(f.path); bytes.Equal(old, f.content) {
		c.unchanged++
		if c.verbose {
			fmt.Fprintf(c.out, "%s is up to date (%s)\n", path, f.program)
		}
		return nil
	}

	if err := writePublic(path, f.content); err != nil {
		return err
	}

	c.changed++
	if c.verbose {
		fmt.Fprintf(c.out, "wrote %s (%s)\n", path, f.program)
	}

	c.written[f.path] = checksum(f.content)
	return c.save()
}

// remove removes the recorded files whose paths match, and drops them from the record.
func (c *clientFiles) remove(match func(path string) bool) error {
	for _, name := range slices.Sorted(maps.Keys(c.written)) {
		if !match(name) {
			continue
		}

		if err := c.removeUnlessEdited(name); err != nil {
			return err
		}
		delete(c.written, name)
	}

	return c.save()
}

// removeUnlessEdited removes a recorded file, but keeps it if someone has edited it since pier wrote it.
func (c *clientFiles) removeUnlessEdited(name string) error {
	data, err := c.read(name)
	if err != nil {
		return err
	}
	if data == nil {
		return nil
	}

	path := filepath.Join(c.root, name)
	switch {
	case checksum(data) != c.written[name]:
		fmt.Fprintf(c.out, "kept %s, since it was edited\n", path)
	case c.dryRun:
		fmt.Fprintf(c.out, "would remove %s\n", path)
	default:
		if err := os.Remove(path); err != nil {
			return err
		}
		fmt.Fprintf(c.out, "removed %s\n", path)
		return removeEmptyHostDir(filepath.Dir(path))
	}

	return nil
}

// removeEmptyHostDir removes a registry's directory in certs.d if it is empty. Even an empty directory makes containerd
// ignore the settings in _default.
func removeEmptyHostDir(dir string) error {
	info, err := os.Lstat(dir)
	if err != nil {
		return err
	}
	if !info.IsDir() || filepath.Base(filepath.Dir(dir)) != "certs.d" {
		return nil
	}

	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) > 0 {
		return err
	}
	return os.Remove(dir)
}

// undo removes all files that pier has written on this machine, except those that were edited since.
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

// save stores the record of written files, or removes it once it is empty.
func (c *clientFiles) save() error {
	if c.dryRun {
		return nil
	}

	path := filepath.Join(c.root, recordPath)
	if len(c.written) == 0 {
		return os.RemoveAll(path) // Unlike os.Remove, RemoveAll succeeds if the file is missing.
	}

	data, err := json.MarshalIndent(c.written, "", "  ")
	if err != nil {
		return err
	}

	return writePublic(path, append(data, '\n'))
}

// writePublic writes a file that all users can read.
func writePublic(path string, content []byte) error {
	if err := disk.CreatePublicDir(filepath.Dir(path)); err != nil {
		return err
	}
	return disk.WriteSharedFile(path, func(f *os.File) error {
		_, err := f.Write(content)
		return errors.Join(err, f.Chmod(0o644))
	})
}
