package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// release describes one run.
type release struct {
	version    string // without the leading v
	time       time.Time
	maintainer string
	caCerts    string // a pattern of PEM files
	dist       string // the output directory
	work       string // a temporary directory
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run() (err error) {
	var r release
	version := flag.String("version", "", "version, such as v0.1.0")
	seconds := flag.Int64("time", 0, "time of all files, in seconds since 1970")
	flag.StringVar(&r.maintainer, "maintainer", "", "maintainer of the packages, as `name <address>`")
	flag.StringVar(&r.caCerts, "ca-certs", "", "`pattern` of the PEM files that the image trusts")
	flag.StringVar(&r.dist, "dist", "dist", "output directory, which must not exist")
	flag.Parse()
	if !regexp.MustCompile(`^v\d+\.\d+\.\d+(-[0-9A-Za-z.-]+)?$`).MatchString(*version) {
		return fmt.Errorf("%q is no version; run make release VERSION=v1.2.3", *version)
	}
	r.version, r.time = (*version)[1:], time.Unix(*seconds, 0).UTC()
	if r.work, err = os.MkdirTemp("", "pier-release"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.work)) }()
	if err := os.Mkdir(r.dist, 0o755); err != nil {
		return err
	}
	var steps errgroup.Group
	for _, step := range []func() error{r.writeImage, r.writeArchives, r.writePackages, r.writeChart} {
		steps.Go(step)
	}
	if err := steps.Wait(); err != nil {
		return err
	}
	return r.writeChecksums()
}

// binary returns the path that `make cross` writes for a platform.
func binary(system, arch string) string { return "bin/pier-" + system + "-" + arch }

// output runs a program and returns its standard output.
func output(env []string, name string, args ...string) ([]byte, error) {
	cmd := exec.Command(name, args...)
	var stderr strings.Builder
	cmd.Env, cmd.Stderr = env, &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, out, &stderr)
	}
	return out, nil
}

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
