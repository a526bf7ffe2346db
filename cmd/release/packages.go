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

// pier runs the Pier binary that was built for this machine, and returns its output. The binary gets an empty
// environment, because environment variables would change the defaults that its help shows.
func pier(args ...string) ([]byte, error) {
	return output([]string{}, binary(runtime.GOOS, runtime.GOARCH), args...)
}

// writePackages writes the deb and rpm packages that deploy/package/nfpm.yaml describes.
func (r release) writePackages(architectures ...string) error {
	if err := r.writeGeneratedFiles(); err != nil {
		return err
	}

	rpmArchitectures := map[string]string{"amd64": "x86_64", "arm64": "aarch64"}
	for _, arch := range architectures {
		rpmArch, ok := rpmArchitectures[arch]
		if !ok {
			return fmt.Errorf("there are no packages for the architecture %q; choose amd64 or arm64", arch)
		}

		env := append(os.Environ(),
			"ARCH="+arch,
			"VERSION="+r.version,
			"MAINTAINER="+r.maintainer,
			"WORK="+r.work,
			fmt.Sprint("SOURCE_DATE_EPOCH=", r.time.Unix()),
		)

		deb := fmt.Sprintf("pier_%s_%s.deb", r.version, arch)
		rpm := fmt.Sprintf("pier-%s-1.%s.rpm", r.version, rpmArch)
		for _, name := range []string{deb, rpm} {
			target := filepath.Join(r.dist, name)
			if _, err := output(env, "nfpm", "package", "-f", "deploy/package/nfpm.yaml", "-t", target); err != nil {
				return err
			}
		}
	}

	return nil
}

// writeGeneratedFiles writes the result of generatedFiles to the work directory, where nfpm picks the files up.
func (r release) writeGeneratedFiles() error {
	files, err := r.generatedFiles()
	if err != nil {
		return err
	}

	for name, data := range files {
		if strings.HasSuffix(name, ".gz") {
			data = compress(data, gzip.BestCompression)
		}

		if err := os.WriteFile(filepath.Join(r.work, name), data, 0o644); err != nil {
			return err
		}
	}

	return nil
}

// generatedFiles returns the packaged files that don't come straight from the repository: the Debian changelog, shell
// completions, systemd units and man pages. It maps each file name to the uncompressed contents.
func (r release) generatedFiles() (map[string][]byte, error) {
	debianVersion := strings.Replace(r.version, "-", "~", 1)
	changelog := fmt.Appendf(nil, "pier (%s) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n",
		debianVersion, r.maintainer, r.time.Format(time.RFC1123Z))
	files := map[string][]byte{"changelog.gz": changelog}

	for _, shell := range []string{"bash", "zsh", "fish"} {
		script, err := pier("completion", shell)
		if err != nil {
			return nil, err
		}
		files["pier."+shell] = script
	}

	units, err := tree("deploy/systemd")
	if err != nil {
		return nil, err
	}

	// The units in the repository are written for manual installation. Drop those instructions, and point the units
	// to the packaged binary.
	manualSteps := regexp.MustCompile(`(?m)^#   (useradd|install) .*\n`)
	for _, unit := range units {
		data, err := os.ReadFile(unit.source)
		if err != nil {
			return nil, err
		}

		data = manualSteps.ReplaceAll(data, nil)
		files[unit.name] = bytes.ReplaceAll(data, []byte("/usr/local/bin/pier"), []byte("/usr/bin/pier"))
	}

	return files, r.addManPages(files)
}
