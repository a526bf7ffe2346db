package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
)

func newRepo() *cobra.Command {
	o := &controlOptions{}
	return o.group("repo", "Manage repositories", "  pier repo ls 'team/**'\n  pier repo rm team/old",
		newRepoList(o), newRepoRemove(o),
		&cobra.Command{
			Use: "mv REPOSITORY NEW-NAME", Short: "Rename a repository", Args: cobra.ExactArgs(2),
			Long: "The repository keeps its images, its tags and their history. Grants and policies don't move with it:\n" +
				"afterwards, those that match the new name apply. The command prints the rules that change.",
			Example: "  pier repo mv team/app apps/app",
			RunE: func(cmd *cobra.Command, args []string) error {
				_, err := callAndPrint(cmd, o, client.RenameRepository, client.RepositoryRequest{Repository: args[0], To: args[1]},
					printRenamed(args[0]+" is "+args[1]+" now"))
				return err
			},
		},
	)
}

// printRenamed returns a function for call that prints the line, and the rules that a repository's new name changes.
func printRenamed(line string) func(io.Writer, client.RuleChange) {
	return func(w io.Writer, change client.RuleChange) {
		fmt.Fprintln(w, line)
		printEnded(w, change.Ended)
		for _, r := range change.Began {
			fmt.Fprintf(w, "now applies: %s (from %s)\n", r, r.Pattern)
		}
	}
}

// repoOrders sort repositories for `pier repo ls`.
var repoOrders = map[string]func(a, b client.Repository) int{
	"name":   func(a, b client.Repository) int { return cmp.Compare(a.Name, b.Name) },
	"size":   func(a, b client.Repository) int { return cmp.Compare(b.Bytes, a.Bytes) },
	"tags":   func(a, b client.Repository) int { return cmp.Compare(b.Tags, a.Tags) },
	"pushed": func(a, b client.Repository) int { return b.Pushed.Compare(a.Pushed) },
	"pulled": func(a, b client.Repository) int { return b.Pulled.Compare(a.Pulled) },
}

func newRepoList(o *controlOptions) *cobra.Command {
	order := ""
	cmd := &cobra.Command{
		Use: "ls [PATTERN]", Short: "List repositories", Args: cobra.MaximumNArgs(1),
		Example: "  pier repo ls --sort pushed\n  pier repo ls 'team/**' -o json",
		RunE: func(cmd *cobra.Command, args []string) error {
			compare, ok := repoOrders[order]
			if !ok {
				return usageError("--sort %s: want name, size, tags, pushed or pulled", order)
			}
			text := strings.Join(args, "")
			if strings.HasSuffix(text, "/") {
				text += pattern.All
			}
			repos, err := o.repositories(cmd, text, false)
			if err == nil && len(repos) == 0 && text != "" && pattern.Pattern(text).IsLiteral() {
				repos, err = o.repositories(cmd, text+"/**", false)
			}
			if err != nil {
				return err
			}
			slices.SortStableFunc(repos, compare)
			return o.print(cmd, repos, func(w io.Writer) {
				fmt.Fprintln(w, "REPOSITORY\tTAGS\tSIZE\tPUSHED\tPULLED")
				for _, r := range repos {
					fmt.Fprintf(w, "%s\t%d\t%s\t%s\t%s\n", r.Name, r.Tags, size(r.Bytes), ago(r.Pushed), ago(r.Pulled))
				}
			})
		},
	}
	cmd.Flags().StringVar(&order, "sort", "name", "name, size, tags, pushed or pulled")
	completeFlag(cmd, "sort", "name", "size", "tags", "pushed", "pulled")
	return cmd
}

func newRepoRemove(o *controlOptions) *cobra.Command {
	confirm := confirmFlags{}
	cmd := &cobra.Command{
		Use: "rm REPOSITORY", Short: "Delete a repository with all its images", Args: cobra.ExactArgs(1),
		Example: "  pier repo rm team/old",
		RunE: func(cmd *cobra.Command, args []string) error {
			repos, err := o.repositories(cmd, args[0], false)
			if err != nil {
				return err
			}
			if len(repos) != 1 {
				return fmt.Errorf("no repository %s", args[0])
			}
			r := repos[0]
			undo, err := o.undoPeriod(cmd, r.Name)
			if err != nil {
				return err
			}
			question := fmt.Sprintf("Delete %s with %s and %s? This can be undone for %s.", r.Name,
				english.Plural(int(r.Tags), "tag", ""), size(r.Bytes), undo)
			if err := confirm.ask(cmd, question); err != nil {
				return err
			}
			_, err = callAndPrint(cmd, o, client.DeleteRepository, client.RepositoryRequest{Repository: r.Name},
				printLine(fmt.Sprintf("deleted %s; undo with `pier trash restore %s` within %s", r.Name, r.Name, undo)))
			return err
		},
	}
	confirm.add(cmd)
	return cmd
}
