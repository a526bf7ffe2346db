// Package version implements `pier version`, which describes the binary.
package version

import (
	"runtime"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// build describes this binary in the output of `pier version`.
type build struct {
	Version string `json:"version"`
	Go      string `json:"go"`
	OS      string `json:"os"`
	Arch    string `json:"arch"`
}

// New returns the `pier version` command for a binary of the given version.
func New(version string) *cobra.Command {
	o := &cli.Output{}
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Example: "  pier version\n  pier version -o json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			b := build{Version: version, Go: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH}
			return o.Show(b, "pier %s %s %s/%s", b.Version, b.Go, b.OS, b.Arch)
		},
	}
	o.AddFlags(cmd)
	return cmd
}
