// Package importcmd implements `pier import`, which copies images from a file or another registry. Go doesn't allow a
// package named import.
package importcmd

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/harbor"
	"pier/images/remote"
	"pier/images/transfer"
)

const importHelp = "Use this command to migrate from another registry, or to load images at an air-gapped site.\n" +
	"SOURCE is only read, although a registry counts that as pulls. It is one of the following:\n\n" +
	"  - the storage directory of distribution (registry:2) or zot\n" +
	"  - an OCI image layout, as a directory or a tar archive\n" +
	"  - a file written by `docker save` or `pier export`; - for standard input\n" +
	"  - a registry, as a URL or as HOST:PORT\n\n" +
	"An archive may be compressed with gzip, zstd, xz or bzip2.\n\n" +
	"A PATTERN selects repositories or tags, such as 'team/**' or 'team/app:v*'. By default,\n" +
	"everything is imported. REPOSITORY@DIGEST selects a single image.\n\n" +
	"Untagged images are imported and kept if the source lists them. Most registries don't, so use\n" +
	"--digests for the images that deployments pin. Harbor and GitLab keep tags in a database, so\n" +
	"import from their URL, not from their directory.\n\n" +
	"From Harbor, the import also finds untagged images and push times, and leaves out proxy caches.\n" +
	"With --translate, it reads Harbor's configuration instead, and changes neither registry.\n\n" +
	"Digests and the age of tags are preserved, and signatures and other referrers are included.\n" +
	"If an image fails, the others are still imported and the exit code is 1. After an\n" +
	"interruption, run the command again: it sends only what is still missing."

// importOptions holds the flags of `pier import`.
type importOptions struct {
	cli.Session
	digestsFile string
	copy        transfer.ImportOptions
	open        transfer.OpenOptions
	registry    cli.RegistryFlags
	translateTo string
}

// New returns the `pier import` command.
func New() *cobra.Command {
	o := &importOptions{}

	cmd := &cobra.Command{
		Use:   "import SOURCE [PATTERN...]",
		Short: "Import or migrate images from files or another registry",
		Long:  importHelp,
		Example: "  pier import /var/lib/registry --dry-run\n" +
			"  pier import tuesday.tar\n" +
			"  pier import https://old.lan 'team/**' --as legacy --user alice --password-file old.txt\n" +
			"  docker save alpine:3 | pier import - --full-names",
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.copy.Patterns = args[1:]
			o.copy.DryRun = o.DryRun
			o.open.Version = cmd.Root().Version
			if err := o.check(args[0]); err != nil {
				return err
			}
			if cmd.Flags().Changed("translate") {
				return o.translate(args[0])
			}
			return o.run(args[0])
		},
	}
	o.AddFlags(cmd)
	acceptSourceHost(cmd)
	o.registry.AddFlags(cmd, "source")
	cli.AddDigestsFlag(cmd, &o.digestsFile)

	flags := cmd.Flags()
	flags.StringVar(&o.copy.As, "as", "",
		"prefix for the imported names; with a single PATTERN, it replaces the segments before the first *")
	flags.BoolVar(&o.open.FullNames, "full-names", false,
		"keep the registry host in names from docker save, as in docker.io/library/alpine")
	flags.BoolVar(&o.copy.SkipUntagged, "skip-untagged", false, "leave out untagged images, except those named by digest")
	flags.BoolVar(&o.copy.Replace, "replace", false, "overwrite an existing tag even if it points at a newer image")
	flags.BoolVar(&o.copy.ByCreation, "by-creation", false,
		"date each tag by its image's creation time; use this if the files have lost their timestamps")
	flags.BoolVar(&o.copy.AnyOrder, "any-order", false,
		"import an incremental bundle even if the previous one wasn't imported")
	flags.BoolVar(&o.copy.ShareLayers, "share-layers", false,
		"let an incremental bundle that you trust take layers from repositories that have other readers")
	flags.StringVar(&o.translateTo, "translate", "",
		"write Harbor's projects, accounts and rules into the new `DIRECTORY`, as files for pier apply")
	cli.MarkFlagProvisional(cmd, "translate")

	return o.AsksFirst(cmd)
}

// acceptSourceHost lets the patterns begin with the source's host. That host has to go before the session sees them,
// because the session refuses the hosts of other registries.
func acceptSourceHost(cmd *cobra.Command) {
	prepare := cmd.PersistentPreRunE

	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		for i := 1; i < len(args); i++ {
			args[i] = transfer.WithoutSource(args[0], args[i])
		}
		return prepare(cmd, args)
	}
}

// check validates the patterns and flags, and loads the CA certificate and the password from their files.
func (o *importOptions) check(source string) error {
	if slices.ContainsFunc(o.copy.Patterns, isArchive) {
		return cli.UsageError("import one file at a time")
	}
	if err := o.copy.Check(); err != nil {
		return cli.UsageError("%w", err)
	}

	if o.registry.IsSet() && !transfer.IsRegistry(source) {
		return cli.UsageError("--user, --password-file, --credential-helper and --ca apply only when the source is a " +
			"registry; give its URL, such as https://old.lan")
	}
	if o.open.FullNames && transfer.IsRegistry(source) {
		return cli.UsageError("--full-names applies only to files; use --as to give the names a prefix")
	}

	return o.registry.Load(o.Cmd, &o.open)
}

// isArchive reports whether an argument names an existing tar archive.
func isArchive(arg string) bool {
	info, err := os.Stat(arg)
	return err == nil && info.Mode().IsRegular() && strings.Contains(arg, ".tar")
}

func (o *importOptions) run(name string) error {
	digests, err := cli.ReadDigests(o.digestsFile, func(reference string) (string, error) {
		return transfer.WithoutSource(name, reference), nil
	})
	if err != nil {
		return err
	}
	o.copy.Digests = digests

	if name == "-" {
		name = "/dev/stdin"
	}

	o.open.FindListing = func(c *remote.Client) transfer.Listing { return harbor.FindListing(o.Context(), c, o.Warn) }
	source, err := transfer.Open(o.Context(), name, o.open)
	if err != nil {
		return cli.OrInterrupted(o.Cmd, err, "nothing was changed")
	}
	defer func() { _ = source.Close() }()

	bar := cli.NewProgress(o.Cmd)
	o.copy.Progress = cli.CopyProgress(bar)
	o.copy.Warn = o.Warn
	o.copy.Approve = func(repos []string) error {
		bar.Clear()
		return o.approve(repos)
	}
	result, err := transfer.Import(o.Context(), source, o.Client(), o.copy)
	bar.Clear()

	if _, isOutOfOrder := errors.AsType[*transfer.OrderError](err); isOutOfOrder {
		return fmt.Errorf("%w, or add --any-order", err)
	}
	if err != nil {
		err = cli.OrInterrupted(o.Cmd, err, "run the command again to copy the rest")
		return o.EndEarly(&result, &result.Omissions, err)
	}

	for _, repo := range result.Names {
		o.warnIfBlocked(repo)
	}

	err = o.Print(result, func(w io.Writer) { o.summarize(w, result) })
	return cli.ExitUnless(result.Failed == 0, cli.ExitFailure, err)
}

// approve says who can read the imported images, and asks before they become public.
func (o *importOptions) approve(repos []string) error {
	planned, err := o.Arrival(repos)
	if err != nil {
		return err
	}

	if !o.DryRun && planned.Question != "" {
		// A script may keep a public repository up to date, but must not create one by accident.
		createsPublic, err := o.createsPublicRepository(repos)
		if err != nil {
			return err
		}

		planned.Summary = cli.Counted(len(repos), "repository") + " would be imported"
		planned.OnlyAtTerminal = !createsPublic
		if _, err := o.Confirm(planned); err != nil {
			return err
		}
	}

	o.PrintDetails(planned)
	return nil
}

func (o *importOptions) createsPublicRepository(repos []string) (bool, error) {
	existing, err := o.Client().Repositories(o.Context())
	if err != nil {
		return false, err
	}

	exists := func(repo string) bool { return slices.Contains(existing, repo) }
	created, err := o.Arrival(slices.DeleteFunc(slices.Clone(repos), exists))
	return created.Question != "", err
}

// warnIfBlocked warns if a policy keeps clients from pulling a tag of an imported repository. The images have been
// stored, so a failed check doesn't fail the command.
func (o *importOptions) warnIfBlocked(repo string) {
	policies, _ := o.Call(client.ExplainPolicy, client.AppliedPoliciesRequest{Repository: repo})
	if !slices.ContainsFunc(policies, func(p client.Policy) bool { return len(p.Signers) > 0 }) {
		return
	}

	tags, _, _ := o.Tags(client.TagsRequest{Repository: repo, Platforms: true, Fold: true}, math.MaxInt)
	if slices.ContainsFunc(tags, func(tag client.Tag) bool { return len(tag.MissingSigners) > 0 }) {
		o.Warn("some images can't be pulled until they are signed; `pier image ls " + repo + "` marks them")
	}
}

func (o *importOptions) summarize(w io.Writer, r transfer.Result) {
	cli.PrintCopied(w, r, o.copy.DryRun)

	if r.Untagged > 0 {
		fmt.Fprintf(w, "%s for deployments that pin a digest; -o json lists the digests\n",
			cli.Outcome(cli.Counted(r.Untagged, "untagged image"), "kept", o.copy.DryRun))
	}

	if o.copy.DryRun {
		fmt.Fprintln(w, "nothing was changed (--dry-run)")
	}
}
