package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// file is an entry in a tar archive.
type file struct {
	name   string // the path in the archive; a trailing slash makes the entry a directory
	mode   int64
	owner  int    // the numeric ID of both the user and the group
	source string // the file on disk that supplies the contents
	data   []byte // the contents, if source is empty
}

// tar returns an uncompressed tar archive of the files, with prefix prepended to each name.
func (r release) tar(prefix string, files []file) ([]byte, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)

	for _, f := range files {
		if f.source != "" {
			data, err := os.ReadFile(f.source)
			if err != nil {
				return nil, err
			}
			f.data = data
		}

		header := &tar.Header{
			Name:    prefix + f.name,
			Mode:    f.mode,
			Uid:     f.owner,
			Gid:     f.owner,
			Size:    int64(len(f.data)),
			ModTime: r.time,
		}
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
			return nil, err
		}
	}

	if err := w.Close(); err != nil {
		return nil, err
	}

	return archive.Bytes(), nil
}

// compress gzips data. The gzip header has no file name or timestamp, so the result is reproducible.
func compress(data []byte, level int) []byte {
	var compressed bytes.Buffer

	// The levels are gzip's own constants, and writing to memory can't fail.
	w, _ := gzip.NewWriterLevel(&compressed, level)
	_, _ = w.Write(data)
	_ = w.Close()

	return compressed.Bytes()
}

// writeTar writes an archive into the output directory. It compresses the archive if its name ends with gz.
func (r release) writeTar(name, prefix string, files []file) error {
	data, err := r.tar(prefix, files)
	if err != nil {
		return err
	}

	if strings.HasSuffix(name, "gz") {
		data = compress(data, gzip.DefaultCompression)
	}

	return os.WriteFile(filepath.Join(r.dist, name), data, 0o644)
}

// tree recursively lists the files in dir, sorted by name. It skips files and directories that match an ignore pattern.
func tree(dir string, ignore ...string) ([]file, error) {
	var files []file
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		ignored := name != "." && isIgnored(name, ignore)
		if ignored && entry.IsDir() {
			return fs.SkipDir
		}

		if !ignored && !entry.IsDir() {
			files = append(files, file{name: name, mode: 0o644, source: filepath.Join(dir, name)})
		}
		return nil
	})

	return files, err
}

// isIgnored reports whether one of the patterns matches a relative path or its last element. As in .helmignore, a
// pattern with a leading slash matches only the whole path.
func isIgnored(name string, patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matchesPath, _ := path.Match(strings.Trim(pattern, "/"), name)
		matchesBase, _ := path.Match(strings.TrimSuffix(pattern, "/"), path.Base(name))
		return matchesPath || matchesBase
	})
}

// writeArchives writes an archive and an SBOM for each platform.
func (r release) writeArchives() error {
	for _, system := range []string{"linux", "darwin"} {
		for _, arch := range []string{"amd64", "arm64"} {
			if err := r.writeArchive(system, arch); err != nil {
				return err
			}
		}
	}

	return nil
}

// writeArchive writes the archive and the SBOM for one platform.
func (r release) writeArchive(system, arch string) error {
	textFiles := []string{"LICENSE", "README.md", "CHANGELOG.md", "deploy/pier.yaml"}
	if system == "linux" {
		units, _ := filepath.Glob("deploy/systemd/*") // Glob fails only if the pattern is malformed.
		textFiles = append(textFiles, units...)
	}

	files := []file{{name: "pier", mode: 0o755, source: binary(system, arch)}}
	for _, name := range textFiles {
		files = append(files, file{name: name, mode: 0o644, source: name})
	}

	name := fmt.Sprintf("pier_%s_%s_%s", r.version, system, arch)
	if err := r.writeTar(name+".tar.gz", name+"/", files); err != nil {
		return err
	}

	sbomPath := filepath.Join(r.dist, name+".cdx.json")
	_, err := output(nil, "cyclonedx-gomod", "bin", "-json", "-std", "-noserial", "-notimestamp",
		"-version", "v"+r.version, "-output", sbomPath, binary(system, arch))
	return err
}

// writeChart packages the Helm chart, and sets its version and appVersion. It doesn't run
// `helm package`, which records timestamps that would make the archive differ from one build to the next.
func (r release) writeChart() error {
	const dir = "deploy/chart"

	chart, err := os.ReadFile(dir + "/Chart.yaml")
	if err != nil {
		return err
	}

	versionLines := regexp.MustCompile(`(?m)^(version|appVersion):.*\n?`)
	chart = versionLines.ReplaceAll(chart, nil)
	chart = fmt.Appendf(bytes.TrimSpace(chart), "\nversion: %s\nappVersion: v%[1]s\n", r.version)

	helmIgnore, err := os.ReadFile(dir + "/.helmignore")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	ignore := append(strings.Split(string(helmIgnore), "\n"), "/Chart.yaml")
	files, err := tree(dir, ignore...)
	if err != nil {
		return err
	}

	files = slices.Insert(files, 0, file{name: "Chart.yaml", mode: 0o644, data: chart})
	return r.writeTar("pier-"+r.version+".tgz", "pier/", files)
}
