// Package export implements `pier export`, which copies images to a file (bundle.go) or to another registry
// (registry.go).
package export

import (
	"errors"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/images/transfer"
	"pier/internal/model"
	"pier/internal/units"
)

const exportHelp = "DESTINATION is a registry if it begins with https:// or http://, and otherwise a file.\n" +
	"A PATTERN selects repositories or tags, such as 'factory/**' or 'factory/app:v*'. Signatures and\n" +
	"other referrers are included. Untagged images are included only if you name them as REPOSITORY@DIGEST.\n\n" +
	"A registry gets only what it lacks, with the same digests. Nothing is deleted there, but each tag\n" +
	"that differs is overwritten; --dry-run lists those tags. With --follow, the command keeps running,\n" +
	"copies each change, and retries what has failed. -o json then prints one object per line.\n\n" +
	"A file becomes a bundle for an air-gapped site: a tar archive of an OCI image layout, which\n" +
	"`pier import` can read. With --since, the bundle is incremental: it contains only what has changed\n" +
	"since an earlier bundle. Import such bundles in the order in which you exported them.\n\n" +
	"If an image fails, the others are still exported. The exit code is then 1, or 4 if a lost quorum\n" +
	"is the cause."

// exportOptions holds the flags of `pier export`.
type exportOptions struct {
	cli.Session
	selection   transfer.Selection
	digestsFile string
	since       string

	registry      cli.RegistryFlags
	follow        bool
	every         time.Duration
	metricsListen string
}

// New returns the `pier export` command.
func New() *cobra.Command {
	o := &exportOptions{every: time.Hour}

	cmd := &cobra.Command{
		Use:   "export DESTINATION PATTERN...",
		Short: "Replicate images to another registry, or export them to a file",
		Long:  exportHelp,
		Example: "  pier export https://cloud.example.org 'prod/**:v*' --as acme --user ci --password-file ci.txt\n" +
			"  pier export https://standby.lan '**' --user hq --password-file hq.txt --follow\n" +
			"  pier export monday.tar 'factory/**'\n" +
			"  pier export tuesday.tar 'factory/**' --since monday.tar",
		Args: cobra.MinimumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) error { return o.run(args[0], args[1:]) },
	}

	o.AddFlags(cmd)
	o.registry.AddFlags(cmd, "destination")
	cli.AddDigestsFlag(cmd, &o.digestsFile)

	flags := cmd.Flags()
	flags.StringVar(&o.selection.As, "as", "",
		"prefix for the names in a registry; with a single PATTERN, it replaces the segments before the first *")
	flags.BoolVarP(&o.follow, "follow", "f", false, "keep running, and copy each change to the registry")
	flags.Var((*units.DurationFlag)(&o.every), "every", "with --follow, how often to compare all selected images")
	flags.StringVar(&o.metricsListen, "metrics-listen", "",
		"with --follow, address that serves /metrics to anyone, such as 127.0.0.1:9501")
	flags.StringVar(&o.since, "since", "", "earlier bundle file; export only what has changed since that bundle")
	flags.BoolVar(&o.DryRun, "dry-run", false, "show what would be exported without changing anything")

	cmd.MarkFlagsMutuallyExclusive("follow", "dry-run")
	return cmd
}

func (o *exportOptions) run(destination string, patterns []string) error {
	if err := o.checkFlags(destination); err != nil {
		return err
	}

	digests, err := cli.ReadDigests(o.digestsFile, o.WithoutHost)
	if err != nil {
		return err
	}

	o.selection.Digests = digests
	o.selection.Patterns = patterns
	if err := o.selection.Check(); err != nil {
		return cli.UsageError("%w", err)
	}

	if isURL(destination) {
		return o.exportToRegistry(destination)
	}
	return o.exportBundle(destination)
}

// checkFlags returns a usage error for an invalid value, and for a flag that would have no effect.
func (o *exportOptions) checkFlags(destination string) error {
	isSet := o.Cmd.Flags().Changed
	needsRegistry := o.registry.IsSet() || o.follow || isSet("as")

	switch {
	case needsRegistry && !isURL(destination):
		return cli.UsageError("--as, --follow, --user, --password-file, --credential-helper and --ca apply only when the " +
			"destination is a registry; give its URL, such as https://cloud.example.org")
	case isSet("since") && isURL(destination):
		return cli.UsageError("--since applies only to files; a registry always gets only what it lacks")
	case !o.follow && slices.ContainsFunc([]string{"every", "metrics-listen"}, isSet):
		return cli.UsageError("--every and --metrics-listen need --follow")
	case o.every <= 0:
		return cli.UsageError("--every: want a positive duration, such as 1h")
	}
	return nil
}

// exitCodeOf returns the exit code for an export that lacks some of the selected images.
func exitCodeOf(failures []transfer.Failure) int {
	for _, failure := range failures {
		if errors.Is(failure.Err, model.ErrNoQuorum) {
			return cli.ExitNoQuorum
		}
	}
	return cli.ExitFailure
}
