package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"
)

// pier runs the binary for this machine. Its environment is empty, since variables change the defaults in the help.
func pier(args ...string) ([]byte, error) {
	return output([]string{}, binary(runtime.GOOS, runtime.GOARCH), args...)
}

// writePackages writes the deb and rpm packages that deploy/package/nfpm.yaml describes.
func (r release) writePackages() error {
	files, err := r.generatedFiles()
	if err != nil {
		return err
	}
	for name, data := range files {
		if strings.HasSuffix(name, ".gz") {
			if data, err = compress(data, gzip.BestCompression); err != nil {
				return err
			}
		}
		if err := os.WriteFile(filepath.Join(r.work, name), data, 0o644); err != nil {
			return err
		}
	}
	for arch, rpmArch := range map[string]string{"amd64": "x86_64", "arm64": "aarch64"} {
		env := append(os.Environ(), "ARCH="+arch, "VERSION="+r.version, "MAINTAINER="+r.maintainer, "WORK="+r.work,
			fmt.Sprint("SOURCE_DATE_EPOCH=", r.time.Unix()))
		deb, rpm := fmt.Sprintf("pier_%s_%s.deb", r.version, arch), fmt.Sprintf("pier-%s-1.%s.rpm", r.version, rpmArch)
		for _, name := range []string{deb, rpm} {
			_, err := output(env, "nfpm", "package", "-f", "deploy/package/nfpm.yaml", "-t", filepath.Join(r.dist, name))
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// generatedFiles returns the files of a package that aren't in the repository, by name and uncompressed.
func (r release) generatedFiles() (_ map[string][]byte, err error) {
	files := map[string][]byte{
		"changelog.gz": fmt.Appendf(nil, "pier (%s) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n",
			strings.Replace(r.version, "-", "~", 1), r.maintainer, r.time.Format(time.RFC1123Z)),
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		if files["pier."+shell], err = pier("completion", shell); err != nil {
			return nil, err
		}
	}
	units, err := tree("deploy/systemd")
	if err != nil {
		return nil, err
	}
	installByHand := regexp.MustCompile(`(?m)^#   (useradd|install) .*\n`)
	for _, unit := range units {
		data, err := os.ReadFile(unit.source)
		if err != nil {
			return nil, err
		}
		data = installByHand.ReplaceAll(data, nil)
		files[unit.name] = bytes.ReplaceAll(data, []byte("/usr/local/bin/pier"), []byte("/usr/bin/pier"))
	}
	return files, r.addManPages(files)
}
