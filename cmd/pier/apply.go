package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"pier/cmd/pier/apply"
)

// exitDiffers is the exit code of a dry run that has found changes.
const exitDiffers = 3

const applyHelp = "The sections are robots, grants, trust, providers, policies, upstreams, signers and webhooks.\n" +
	"The file has paths of secret files, but no secrets. A secret file is sent when its entry is added or\n" +
	"changed, or with --send-secrets.\n\n" +
	"The whole file is checked first. Then the changes are made one by one; after a failure, run the\n" +
	"command again.\n\n" +
	"Exit code: 0 done or no difference, 1 failed, 3 --dry-run has found differences."

// applyOptions holds the flags of `pier apply`.
type applyOptions struct {
	controlOptions
	plan   apply.Options
	file   string
	export bool
	dryRun bool
}

func newApply() *cobra.Command {
	o := &applyOptions{}

	cmd := &cobra.Command{
		Use:     "apply",
		Short:   "Set robots, grants, policies and more from a YAML file",
		Long:    applyHelp,
		Example: "  pier apply --export > registry.yaml\n  pier apply -f registry.yaml --prune --dry-run",
		Args:    cobra.NoArgs,
		RunE:    o.run,
	}

	flags := cmd.Flags()
	flags.StringVarP(&o.file, "file", "f", "", "YAML file to apply; - for standard input")
	flags.BoolVar(&o.export, "export", false, "print the cluster's configuration as such a file")
	flags.BoolVar(&o.dryRun, "dry-run", false, "show the changes without making them")
	flags.BoolVar(&o.plan.Prune, "prune", false, "remove the entries that the file's sections lack")
	flags.BoolVar(&o.plan.SendSecrets, "send-secrets", false, "send all secret files, also for entries that don't differ")
	o.addFlags(cmd)

	return cmd
}

func (o *applyOptions) run(cmd *cobra.Command, _ []string) error {
	hasFile := o.file != ""
	if hasFile == o.export {
		return usageError("use either -f FILE or --export%s", seeHelp)
	}
	if hasFile {
		return o.apply(cmd)
	}

	if o.dryRun || o.plan.Prune || o.plan.SendSecrets || o.format != "" {
		return usageError("--export only prints YAML; leave out --prune, --dry-run, --send-secrets and -o")
	}

	file, err := apply.Export(cmd.Context(), o.client())
	if err != nil {
		return err
	}

	return file.Write(cmd.OutOrStdout())
}

func (o *applyOptions) readFile(cmd *cobra.Command) (apply.File, error) {
	if o.file == "-" {
		return apply.Parse(cmd.InOrStdin())
	}

	f, err := os.Open(o.file)
	if err != nil {
		return apply.File{}, err
	}
	defer func() { _ = f.Close() }()

	file, err := apply.Parse(f)
	if err != nil {
		return apply.File{}, fmt.Errorf("%s: %w", o.file, err)
	}

	return file, nil
}

// apply compares the file with the cluster's configuration, and makes the changes that bring the cluster in line.
func (o *applyOptions) apply(cmd *cobra.Command) error {
	file, err := o.readFile(cmd)
	if err != nil {
		return err
	}

	o.plan.Dir = filepath.Dir(o.file)
	o.plan.Warn = o.warn
	o.plan.Remote = o.server != ""
	o.plan.Robot = o.logins[o.server].Robot

	changes, err := apply.Plan(cmd.Context(), o.client(), file, o.plan)
	if err != nil {
		return fmt.Errorf("%w\nnothing was changed", err)
	}

	// The JSON output lists the completed changes even if a later change has failed.
	done, err := o.makeChanges(cmd, changes)
	printErr := o.print(cmd, done, func(w io.Writer) {
		if len(changes) == 0 {
			fmt.Fprintln(w, "no changes")
		}
	})
	if err != nil {
		return err
	}

	isInSync := !o.dryRun || len(changes) == 0
	return exitUnless(isInSync, exitDiffers, printErr)
}

// makeChanges makes the changes in order, and stops at the first failure. It returns the changes that succeeded, and
// prints each of them unless the output is JSON. A dry run reports all changes without making them.
func (o *applyOptions) makeChanges(cmd *cobra.Command, changes []apply.Change) ([]apply.Change, error) {
	done := []apply.Change{}

	for _, change := range changes {
		if !o.dryRun {
			if err := change.Run(cmd.Context()); err != nil {
				return done, fmt.Errorf("%w\nmade %d of %s; run the command again for the rest",
					err, len(done), counted(len(changes), "change"))
			}
		}

		done = append(done, change)
		if o.format == "" {
			fmt.Fprintln(cmd.OutOrStdout(), change)
		}
	}

	return done, nil
}
