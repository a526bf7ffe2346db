package apply

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"pier/internal/disk"
)

// locator returns the file to open for a path, or an error if that file may not be read.
type locator func(path string) (string, error)

// anywhere is the locator for a path that the user has typed.
func anywhere(path string) (string, error) { return path, nil }

// locateSecret is the locator for the secret files that a YAML file names.
func (o Options) locateSecret(path string) (string, error) {
	return locate(path, o.Dir, o.SecretDirs, "; if you trust the YAML file, allow its directory with --secrets-dir")
}

// locate resolves a path that a YAML file in dir names. The content goes to a server that the same file chooses, and
// someone else may have written that file. The path must therefore lead to a file below one of the allowed directories,
// or below dir without being hidden, as .git/config is. remedy ends the message otherwise.
func locate(path, dir string, allowed []string, remedy string) (string, error) {
	dir = cmp.Or(dir, ".")
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}

	target, err := realPath(path)
	if failure, ok := errors.AsType[*fs.PathError](err); ok {
		return "", &fs.PathError{Op: "open", Path: path, Err: failure.Err} // The user knows the file by this path.
	}
	if err != nil {
		return "", err
	}

	isAllowed := func(dir string) bool {
		_, isBelow := partsBelow(dir, target)
		return isBelow
	}

	// Kubernetes keeps the files of a mounted volume in a directory whose name begins with two dots.
	isHidden := func(part string) bool { return strings.HasPrefix(part, ".") && !strings.HasPrefix(part, "..") }

	parts, isBelow := partsBelow(dir, target)
	isOwn := isBelow && !slices.ContainsFunc(parts, isHidden) && !isNodeData(target)
	if isOwn || slices.ContainsFunc(allowed, isAllowed) {
		return target, nil
	}
	return "", fmt.Errorf("%s is hidden, is a node's data, or lies outside the directory of the YAML file%s", path, remedy)
}

// isNodeData reports whether a file is in a node's data directory, as the cluster secret is.
func isNodeData(path string) bool {
	dir := filepath.Dir(path)
	return dir != path && (disk.DataMark.IsIn(dir) || isNodeData(dir))
}

// realPath returns the absolute path of an existing file, without symbolic links.
func realPath(path string) (string, error) {
	absolute, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(absolute)
}

// partsBelow splits the way from dir to target, which must be a result of realPath. It returns false if that way leaves
// dir, or if dir doesn't exist.
func partsBelow(dir, target string) (parts []string, isBelow bool) {
	root, err := realPath(dir)
	if err != nil {
		return nil, false
	}

	relative, err := filepath.Rel(root, target)
	return strings.Split(relative, string(filepath.Separator)), err == nil && filepath.IsLocal(relative)
}
