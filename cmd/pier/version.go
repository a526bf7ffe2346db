package main

import (
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// version is set by the linker in release builds, and is empty in all other builds.
var version = ""

// versionText returns the version of a release. For a development build it returns "dev", with the commit if known.
func versionText() string {
	if version != "" {
		return version
	}

	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "dev"
	}

	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && len(s.Value) >= 12 {
			return "dev-" + s.Value[:12]
		}
	}

	return "dev"
}

// build describes this binary in the output of `pier version`.
type build struct {
	Version string `json:"version"`
	Go      string `json:"go"`
	OS      string `json:"os"`
	Arch    string `json:"arch"`
}

func newVersion() *cobra.Command {
	o := &cli.Output{}
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Example: "  pier version\n  pier version -o json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			b := build{Version: versionText(), Go: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH}
			return o.Show(b, "pier %s %s %s/%s", b.Version, b.Go, b.OS, b.Arch)
		},
	}
	o.AddFlags(cmd)
	return cmd
}
