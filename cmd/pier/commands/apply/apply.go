// Package apply implements `pier apply`, which makes the registry's configuration match a file.
package apply

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
	"pier/internal/textfile"
	"pier/internal/yamldoc"
)

const applyHelp = "The file can have the sections replication, limits, robots, groups, grants, trust, providers,\n" +
	"policies, upstreams, signers, webhooks and repositories. It contains no secrets, only the paths of\n" +
	"files that hold them. A secret is sent to the cluster when its entry is added or changed, or if you\n" +
	"pass --send-secrets. An existing robot's secret changes only with that flag.\n\n" +
	"A file holds either the administrators' entries or, with --namespace, the robots, grants, trust\n" +
	"rules, policies, signers, webhooks and repository descriptions of one namespace. Other entries are\n" +
	"neither exported nor pruned. The files of a directory must not depend on each other's changes.\n\n" +
	"The command validates the whole file first, and then makes the changes one at a time, except that\n" +
	"all policies of a file change together. It narrows access before it widens it. If a change fails,\n" +
	"run the command again for the rest.\n\n" +
	"The command asks first if a change removes an entry, or deletes, blocks or publishes existing images.\n\n" +
	"The exit code is 0 on success, 1 on failure, and 3 if --dry-run finds differences."

// applyOptions holds the flags of `pier apply`.
type applyOptions struct {
	cli.Session
	plan      apply.Options
	file      string
	export    bool
	namespace string
}

// New returns the `pier apply` command.
func New() *cobra.Command {
	o := &applyOptions{}

	cmd := &cobra.Command{
		Use:   "apply",
		Short: "Configure robots, permissions and policies from a YAML file",
		Long:  applyHelp,
		Example: "  pier apply --export > registry.yaml\n  pier apply -f registry.yaml --prune --dry-run\n" +
			"  pier apply -f payments.yaml --namespace payments --prune",
		Args: cobra.NoArgs,
		RunE: o.run,
	}

	flags := cmd.Flags()
	flags.StringVarP(&o.file, "file", "f", "", "YAML file to apply, or a directory of *.yaml files; - for standard input")
	flags.BoolVar(&o.export, "export", false, "print the cluster's current configuration as YAML")
	flags.StringVar(&o.namespace, "namespace", "", "apply or export only the entries that belong to this namespace")
	flags.BoolVar(&o.plan.Prune, "prune", false,
		"remove entries that aren't in the file (only for the sections that it has)")
	flags.BoolVar(&o.plan.SendSecrets, "send-secrets", false, "send all secrets, even for entries that haven't changed")
	flags.StringArrayVar(&o.plan.SecretDirs, "secrets-dir", nil,
		"also read secret files from this `DIRECTORY`, besides that of the YAML file; repeatable")
	o.AddFlags(cmd)

	return o.AsksFirst(cmd)
}

func (o *applyOptions) run(cmd *cobra.Command, _ []string) error {
	hasFile := o.file != ""
	if hasFile == o.export {
		return cli.UsageError("use either -f FILE or --export%s", cli.SeeHelp)
	}

	if cmd.Flags().Changed("namespace") {
		namespace, err := pattern.ParseNamespace(o.namespace)
		if err != nil {
			return cli.UsageError("%v", err)
		}
		o.plan.Namespace = namespace
	}

	if hasFile {
		return o.apply()
	}

	if o.DryRun || o.plan.Prune || o.plan.SendSecrets || len(o.plan.SecretDirs) > 0 || o.Format != "" {
		return cli.UsageError("--export only prints YAML; leave out --prune, --dry-run, --send-secrets and -o")
	}

	file, err := apply.Export(cmd.Context(), o.Client(), o.plan.Namespace)
	if err != nil {
		return err
	}

	for _, text := range file.Omitted {
		o.Warn("the export leaves out " + text)
	}

	return file.Write(cmd.OutOrStdout())
}

func (o *applyOptions) readFile(path string) (apply.File, error) {
	text, err := textfile.ReadArgument(path, o.Cmd.InOrStdin(), yamldoc.MaxSize)
	if err != nil {
		return apply.File{}, err
	}
	return apply.Parse(text)
}

// paths returns the file that the user has named, or the YAML files of a directory. It leaves out hidden files, such as
// the ._ files that macOS adds to a copy.
func (o *applyOptions) paths() []string {
	names, _ := fs.Glob(os.DirFS(o.file), "[^.]*.y*ml") // Reading the path explains why it has no such files.
	if len(names) == 0 {
		return []string{o.file}
	}

	for i, name := range names {
		names[i] = filepath.Join(o.file, name)
	}
	return names
}

// planAll compares each file with the cluster as it is now, so that a mistake in any of them prevents all changes.
func (o *applyOptions) planAll() (changes []apply.Change, _ error) {
	// A step that is missing after one change is usually among the later changes.
	o.plan.Warn = o.Warn
	o.Warn = func(text string) {
		if !strings.HasPrefix(text, client.MissingStep) {
			o.plan.Warn(text)
		}
	}

	o.plan.Remote = o.Server != ""
	o.plan.Robot = o.Logins[o.Server].Robot

	var failures []error
	pathOfScope := map[string]string{}
	for _, path := range o.paths() {
		file, err := o.readFile(path)
		if err != nil {
			return nil, err
		}

		// Two files for one namespace would prune each other's entries.
		scope := cmp.Or(strings.TrimSuffix(file.Namespace, "/**"), string(o.plan.Namespace))
		if other := pathOfScope[scope]; other != "" {
			return nil, fmt.Errorf("%s and %s are for the same namespace; merge them, or apply each by itself", other, path)
		}
		pathOfScope[scope] = path

		o.plan.Dir = filepath.Dir(path)
		planned, err := apply.Plan(o.Context(), o.Client(), file, o.plan)
		if err != nil && path != o.file {
			err = fmt.Errorf("%s: %w", path, err)
		}
		changes = apply.Merge(changes, planned)
		failures = append(failures, err)
	}

	if err := errors.Join(failures...); err != nil {
		return nil, fmt.Errorf("%w\nnothing was changed", err)
	}

	if err := apply.NoteNewReaders(o.Context(), o.Client(), changes); err != nil {
		return nil, fmt.Errorf("find out who gains access: %w\nnothing was changed", err)
	}
	return changes, nil
}

// apply makes the changes that bring the cluster in line with the files.
func (o *applyOptions) apply() error {
	warnOfLostOwners := o.postponeLostOwners()
	defer warnOfLostOwners()

	changes, err := o.planAll()
	if err != nil {
		return err
	}

	// A dry run lists all changes, and not only the destructive ones.
	if !o.DryRun {
		if proceed, err := o.Confirm(destructiveChanges(changes)); !proceed {
			return err
		}
	}

	// An earlier run may have made these changes, and may have been interrupted while it waited for the nodes.
	if !o.DryRun && len(changes) == 0 {
		o.NoteRevocation()
	}

	// The JSON output lists the completed changes even if a later change has failed.
	done, err := o.makeChanges(changes)
	printErr := o.Print(done, func(w io.Writer) {
		if len(changes) == 0 {
			fmt.Fprintln(w, "no changes")
		}
	})
	if err != nil {
		return err
	}

	isInSync := !o.DryRun || len(changes) == 0
	return cli.ExitUnless(isInSync, cli.ExitNo, printErr)
}

// destructiveChanges describes the changes that need confirmation.
func destructiveChanges(changes []apply.Change) cli.Effect {
	var publishing, removing []string
	for _, change := range changes {
		if change.Publishes {
			publishing = append(publishing, change.String())
		} else if change.IsDestructive() && !change.Interim {
			removing = append(removing, change.String())
		}
	}

	var effects []string
	if count := len(publishing); count > 0 {
		effects = append(effects, cli.Counted(count, "change")+" would make existing images public")
	}
	if count := len(removing); count > 0 {
		effects = append(effects, cli.Counted(count, "change")+" would remove entries or tokens, or delete or block images")
	}
	if len(effects) == 0 {
		return cli.Effect{}
	}

	return cli.Effect{
		Details:  slices.Concat(publishing, removing),
		Summary:  strings.Join(effects, "; "),
		Question: "Apply the file?",
	}
}

// makeChanges makes the changes in order, stops at the first failure, and returns the changes that succeeded. Unless
// the output is JSON, each successful change is also printed. A dry run reports all changes without making them.
func (o *applyOptions) makeChanges(changes []apply.Change) ([]apply.Change, error) {
	done := []apply.Change{}
	total := len(slices.DeleteFunc(slices.Clone(changes), func(c apply.Change) bool { return c.Interim }))

	for i, change := range changes {
		if !o.DryRun {
			if err := change.Run(o.Context()); err != nil {
				o.warnUnfinished(changes[:i], changes[i:])
				return done, fmt.Errorf("%w\nmade %d of %s; run the command again for the rest",
					err, len(done), cli.Counted(total, "change"))
			}
		}

		if change.Interim {
			continue
		}

		done = append(done, change)
		if o.Format != "json" {
			fmt.Fprintln(o.Cmd.OutOrStdout(), change)
		}
	}

	return done, nil
}

// warnUnfinished names the entries that an interim step has narrowed, and whose final change is still pending.
func (o *applyOptions) warnUnfinished(made, pending []apply.Change) {
	for _, step := range made {
		isSameEntry := func(c apply.Change) bool { return c.Kind == step.Kind && c.Name == step.Name }
		if step.Interim && slices.ContainsFunc(pending, isSameEntry) {
			o.Warn(step.Kind + " " + step.Name + " is partly changed, and allows less than it will in the end")
		}
	}
}
