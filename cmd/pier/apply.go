package main

import (
	"cmp"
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

// applyOptions are the flags of apply.
type applyOptions struct {
	controlOptions
	plan           apply.Options
	file           string
	export, dryRun bool
}

func newApply() *cobra.Command {
	o := &applyOptions{}
	cmd := &cobra.Command{
		Use: "apply", Short: "Set robots, grants, policies and more from a YAML file", Args: cobra.NoArgs, Long: applyHelp,
		Example: "  pier apply --export > registry.yaml\n  pier apply -f registry.yaml --prune --dry-run",
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case o.export == (o.file != ""):
				return usageError("use either -f FILE or --export%s", seeHelp)
			case !o.export:
				return o.apply(cmd)
			case o.dryRun || o.plan.Prune || o.plan.SendSecrets || o.format != "":
				return usageError("--export only prints YAML; leave out --prune, --dry-run, --send-secrets and -o")
			}
			file, err := apply.Export(cmd.Context(), o.client())
			if err != nil {
				return err
			}
			return file.Write(cmd.OutOrStdout())
		},
	}
	f := cmd.Flags()
	f.StringVarP(&o.file, "file", "f", "", "YAML file to apply; - for standard input")
	f.BoolVar(&o.export, "export", false, "print the cluster's configuration as such a file")
	f.BoolVar(&o.dryRun, "dry-run", false, "show the changes without making them")
	f.BoolVar(&o.plan.Prune, "prune", false, "remove the entries that the file's sections lack")
	f.BoolVar(&o.plan.SendSecrets, "send-secrets", false, "send all secret files, also for entries that don't differ")
	o.addFlags(cmd)
	return cmd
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
		err = fmt.Errorf("%s: %w", o.file, err)
	}
	return file, err
}

func (o *applyOptions) apply(cmd *cobra.Command) error {
	file, err := o.readFile(cmd)
	if err != nil {
		return err
	}
	o.plan.Dir, o.plan.Warn = filepath.Dir(o.file), o.warn
	o.plan.Remote, o.plan.Robot = o.server != "", o.logins[o.server].Robot
	changes, err := apply.Plan(cmd.Context(), o.client(), file, o.plan)
	if err != nil {
		return fmt.Errorf("%w\nnothing was changed", err)
	}
	done := []apply.Change{}
	for _, change := range changes {
		if !o.dryRun {
			if err = change.Run(cmd.Context()); err != nil {
				err = fmt.Errorf("%w\nmade %d of %s; run the command again for the rest", err, len(done),
					counted(len(changes), "change"))
				break
			}
		}
		if done = append(done, change); o.format == "" {
			fmt.Fprintln(cmd.OutOrStdout(), change)
		}
	}
	printErr := o.print(cmd, done, func(w io.Writer) {
		if len(changes) == 0 {
			fmt.Fprintln(w, "no changes")
		}
	})
	return exitUnless(!o.dryRun || len(changes) == 0, exitDiffers, cmp.Or(err, printErr))
}
