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

// file is an entry of an archive.
type file struct {
	name   string // ends with a slash for a directory
	mode   int64
	owner  int
	source string // the path to read; if it is empty, data is the content
	data   []byte
}

// tar returns an archive of the files, with prefix before each name.
func (r release) tar(prefix string, files []file) (_ []byte, err error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, f := range files {
		if f.source != "" {
			if f.data, err = os.ReadFile(f.source); err != nil {
				return nil, err
			}
		}
		header := &tar.Header{
			Name: prefix + f.name, Mode: f.mode, Uid: f.owner, Gid: f.owner, Size: int64(len(f.data)), ModTime: r.time,
		}
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
			return nil, err
		}
	}
	err = w.Close()
	return out.Bytes(), err
}

// compress returns data in the gzip format, without a name or a time.
func compress(data []byte, level int) ([]byte, error) {
	var out bytes.Buffer
	w, err := gzip.NewWriterLevel(&out, level)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(data)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}

// writeTar writes an archive into the output directory. It compresses the archive if its name ends with gz.
func (r release) writeTar(name, prefix string, files []file) error {
	data, err := r.tar(prefix, files)
	if err == nil && strings.HasSuffix(name, "gz") {
		data, err = compress(data, gzip.DefaultCompression)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.dist, name), data, 0o644)
}

// tree lists the files below dir, sorted by name. It leaves out the files and directories that match a pattern.
func tree(dir string, ignore ...string) (files []file, err error) {
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		ignored := name != "." && slices.ContainsFunc(ignore, func(pattern string) bool {
			whole, _ := path.Match(strings.Trim(pattern, "/"), name)
			base, _ := path.Match(strings.TrimSuffix(pattern, "/"), d.Name())
			return whole || base
		})
		if ignored && d.IsDir() {
			return fs.SkipDir
		}
		if !ignored && !d.IsDir() {
			files = append(files, file{name: name, mode: 0o644, source: filepath.Join(dir, name)})
		}
		return nil
	})
	return files, err
}

// writeArchives writes an archive and an SBOM for each platform.
func (r release) writeArchives() error {
	for _, system := range []string{"linux", "darwin"} {
		for _, arch := range []string{"amd64", "arm64"} {
			name := fmt.Sprintf("pier_%s_%s_%s", r.version, system, arch)
			files := []file{{name: "pier", mode: 0o755, source: binary(system, arch)}}
			texts := []string{"LICENSE", "README.md", "CHANGELOG.md", "deploy/pier.yaml"}
			if system == "linux" {
				units, _ := filepath.Glob("deploy/systemd/*") // the pattern is valid
				texts = append(texts, units...)
			}
			for _, text := range texts {
				files = append(files, file{name: text, mode: 0o644, source: text})
			}
			if err := r.writeTar(name+".tar.gz", name+"/", files); err != nil {
				return err
			}
			_, err := output(nil, "cyclonedx-gomod", "bin", "-json", "-std", "-noserial", "-notimestamp",
				"-version", "v"+r.version, "-output", filepath.Join(r.dist, name+".cdx.json"), binary(system, arch))
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// writeChart packs the Helm chart, if there is one, and sets its versions. Unlike `helm package`, it doesn't record the
// times of the files.
func (r release) writeChart() error {
	const dir = "deploy/chart"
	chart, err := os.ReadFile(dir + "/Chart.yaml")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	chart = regexp.MustCompile(`(?m)^(version|appVersion):.*\n?`).ReplaceAll(chart, nil)
	chart = fmt.Appendf(bytes.TrimSpace(chart), "\nversion: %s\nappVersion: v%[1]s\n", r.version)
	ignore, err := os.ReadFile(dir + "/.helmignore")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	files, err := tree(dir, append(strings.Split(string(ignore), "\n"), "/Chart.yaml")...)
	if err != nil {
		return err
	}
	files = slices.Insert(files, 0, file{name: "Chart.yaml", mode: 0o644, data: chart})
	return r.writeTar("pier-"+r.version+".tgz", "pier/", files)
}
