package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// release holds the parameters of the release that is being built.
type release struct {
	version    string    // the version without its leading "v", such as "1.2.3"
	time       time.Time // the timestamp that all packaged files get
	maintainer string    // the maintainer of the deb and rpm packages
	caCerts    string    // a glob pattern for the CA certificates that go into the image
	dist       string    // the output directory
	work       string    // a temporary directory for intermediate files
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

// run parses the flags, writes all release artifacts in parallel, and finally writes their checksums.
func run() (err error) {
	var r release
	version := flag.String("version", "", "version, such as v1.2.3")
	seconds := flag.Int64("time", 0, "time of all files, in seconds since 1970")
	flag.StringVar(&r.maintainer, "maintainer", "", "maintainer of the packages, as `name <address>`")
	flag.StringVar(&r.caCerts, "ca-certs", "", "`pattern` of the PEM files that the image trusts")
	flag.StringVar(&r.dist, "dist", "dist", "output directory, which must not exist for a full release")
	onlyPackages := flag.String("only-packages", "", "write only the deb and rpm packages for this `architecture`")
	flag.Parse()

	r.version = strings.TrimPrefix(*version, "v")
	r.time = time.Unix(*seconds, 0).UTC()

	r.work, err = os.MkdirTemp("", "pier-release")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.work)) }()

	if *onlyPackages != "" {
		if err := os.MkdirAll(r.dist, 0o755); err != nil {
			return err
		}
		return r.writePackages(*onlyPackages)
	}

	if err := os.Mkdir(r.dist, 0o755); err != nil {
		return err
	}

	var steps errgroup.Group
	steps.Go(r.writeImage)
	steps.Go(r.writeArchives)
	steps.Go(func() error { return r.writePackages("amd64", "arm64") })
	steps.Go(r.writeChart)
	if err := steps.Wait(); err != nil {
		return err
	}

	return r.writeChecksums()
}

// binary returns the path of the binary that `make cross` builds for a platform.
func binary(system, arch string) string { return "bin/pier-" + system + "-" + arch }

// output runs a program and returns its standard output. If env is nil, the program inherits the environment.
func output(env []string, name string, args ...string) ([]byte, error) {
	var stderr strings.Builder
	cmd := exec.Command(name, args...)
	cmd.Env = env
	cmd.Stderr = &stderr

	stdout, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, stdout, &stderr)
	}

	return stdout, nil
}

// writeChecksums writes SHA256SUMS, which lists every file in the output directory in the format of sha256sum.
func (r release) writeChecksums() error {
	entries, err := os.ReadDir(r.dist)
	if err != nil {
		return err
	}

	var sums []byte
	for _, e := range entries {
		data, err := os.ReadFile(filepath.Join(r.dist, e.Name()))
		if err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(data), e.Name())
	}

	return os.WriteFile(filepath.Join(r.dist, "SHA256SUMS"), sums, 0o644)
}
