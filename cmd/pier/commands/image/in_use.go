package image

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/workloads"
)

// shownNames is the maximum number of images or hosts that a message lists by name.
const shownNames = 10

// newInUse returns the `pier image in-use` command.
func newInUse() *cobra.Command {
	s := &cli.Session{}

	return s.Group("in-use", "Report running images, so that retention policies keep them",
		"  pier image in-use set < running.json\n  pier image in-use ls",
		newInUseSet(s), newInUseList(s), newInUseRemove(s))
}

func newInUseRemove(s *cli.Session) *cobra.Command {
	return s.AsksAbout(inUseRemoval, &cobra.Command{
		Use:     "rm NAME",
		Short:   "Remove an in-use list, so that retention policies can delete its images",
		Example: "  pier image in-use rm staging",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.RemoveInUse, func(args []string) (client.NameRequest, string) {
			return client.NameRequest{Name: args[0]}, "removed the list " + args[0]
		}),
	})
}

func newInUseSet(s *cli.Session) *cobra.Command {
	var name string
	var hosts []string
	var inCluster bool

	cmd := &cobra.Command{
		Use:   "set",
		Short: "Replace your list of the images that are in use",
		Long: "The command reads either the JSON output of kubectl or one image name per line from standard input.\n" +
			"An image counts if you have the report permission on it. An image with an unknown host counts if this\n" +
			"registry has an image of that name.\n\n" +
			"A list never expires. If the new list is empty, incomplete or too large, or isn't a list of images,\n" +
			"it is rejected and the previous list remains in effect.\n\n" +
			"Write the list to a file first, because a pipe also passes on the output of a command that fails\n" +
			"halfway. `docker ps` leaves out digests, so for Docker, Podman and crictl use the commands in the\n" +
			"guide \"Protect images that are in use\".",
		Example: "  kubectl get pods,replicasets,controllerrevisions,cronjobs,jobs -A -o json > running.json &&\n" +
			"    pier image in-use set < running.json\n  pier image in-use set --in-cluster",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return setInUse(s, name, hosts, inCluster)
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&name, "name", "", "name of the list; only administrators can choose it (default: your user name)")
	flags.StringSliceVar(&hosts, "host", nil, "additional host names under which machines reach this registry")
	flags.BoolVar(&s.DryRun, "dry-run", false, "show which images would leave the list, without replacing it")
	flags.BoolVar(&inCluster, "in-cluster", false,
		"get the images from the API server of the Kubernetes cluster that this pod runs in")

	return cmd
}

func setInUse(s *cli.Session, name string, hosts []string, inCluster bool) error {
	if _, ok := cli.Terminal(s.Cmd); ok && !inCluster {
		return cli.UsageError("pass the list of images on standard input, as in `pier image in-use set < running.json`")
	}

	running, err := readWorkloads(s.Cmd, inCluster)
	if err != nil {
		return fmt.Errorf("%w; the old list stays in effect", err)
	}
	warnAboutUntraced(s, running)

	request, err := splitByHost(s, running.Images, hosts)
	if err != nil {
		return err
	}
	request.Name = name

	call := client.SetInUse
	if s.DryRun {
		call = client.TestInUse
	}

	list, err := s.Call(call, request)
	if len(request.Images) > 0 && len(request.External) > 0 && isTooLarge(err) {
		// A mirrored image can be fetched again, so it must not cost the registry's own images their protection.
		s.Warn("images with other hosts are left out, because the list is too large; " +
			"name each host of this registry with --host")
		request.External = nil
		list, err = s.Call(call, request)
	}
	if err != nil {
		return err
	}

	return s.Print(list, func(w io.Writer) {
		printInUseSummary(w, list)
		if s.DryRun {
			printReleased(w, list.Released)
		}
	})
}

// warnAboutUntraced names the entries of a list that can't be traced to an image in a registry.
func warnAboutUntraced(s *cli.Session, running workloads.List) {
	if ids := slices.Sorted(maps.Keys(running.IDs)); len(ids) > 0 {
		s.Warn("an image ID protects nothing, so these images are kept only if the list also has their names: " +
			firstNames(ids))
	}
	if names := slices.Sorted(maps.Keys(running.Invalid)); len(names) > 0 {
		s.Warn("these names aren't valid image references, and are left out: " + firstNames(names))
	}
}

func printReleased(w io.Writer, released []string) {
	for _, name := range released {
		fmt.Fprintln(w, "no longer in use:", name)
	}
	fmt.Fprintf(w, "%s would leave the list; nothing was changed\n", cli.Counted(len(released), "image"))
}

// isTooLarge reports whether the node has refused a report because of its size.
func isTooLarge(err error) bool {
	return client.StatusOf(err) == http.StatusRequestEntityTooLarge
}

func printInUseSummary(w io.Writer, l client.InUseList) {
	fmt.Fprintf(w, "%s uses %s of this registry", l.Name, cli.Counted(len(l.Images), "image"))
	if len(l.Missing) > 0 {
		fmt.Fprintf(w, "; missing here, or without the report permission: %s", firstNames(l.Missing))
	}
	fmt.Fprintln(w)
}

// readWorkloads returns the running images, either from the Kubernetes API server or from standard input.
func readWorkloads(cmd *cobra.Command, inCluster bool) (workloads.List, error) {
	if inCluster {
		cluster := workloads.Cluster{
			Host:       os.Getenv("KUBERNETES_SERVICE_HOST"),
			Port:       os.Getenv("KUBERNETES_SERVICE_PORT"),
			AccountDir: workloads.ServiceAccountDir,
		}
		return cluster.Read(cmd.Context())
	}

	return workloads.Read(cmd.InOrStdin())
}

// splitByHost builds a report that separates the images with this registry's host from the others. aliases lists
// additional host names of this registry.
func splitByHost(
	s *cli.Session, all map[workloads.Image]bool, aliases []string,
) (client.InUseRequest, error) {
	if len(all) == 0 {
		return client.InUseRequest{}, errors.New("the input has no image name, so the old list stays in effect")
	}

	var names, external []string
	isOwn := map[string]bool{}

	for img := range all {
		if _, checked := isOwn[img.Host]; !checked {
			own, err := isOwnHostOrAlias(s, img.Host, aliases)
			if err != nil {
				return client.InUseRequest{}, err
			}
			isOwn[img.Host] = own
		}

		if isOwn[img.Host] {
			names = append(names, img.Name)
		} else {
			external = append(external, img.Host+"/"+img.Name)
		}
	}

	slices.Sort(names)
	slices.Sort(external)
	return client.InUseRequest{Images: slices.Compact(names), External: external}, nil
}

func isOwnHostOrAlias(s *cli.Session, host string, aliases []string) (bool, error) {
	if slices.Contains(aliases, host) || slices.Contains(aliases, cli.HostName(host)) {
		return true, nil
	}

	return s.IsOwnHost(host)
}

// firstNames joins names with commas. It cuts a long list short, as in "a, b and 3 more".
func firstNames(names []string) string {
	if len(names) <= shownNames {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shownNames], ", "), len(names)-shownNames)
}

func newInUseList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls [NAME]",
		Short:   "Show all in-use lists, or the images in one of them",
		Example: "  pier image in-use ls\n  pier image in-use ls prod",
		Args:    cobra.MaximumNArgs(1),
		RunE:    s.Bind(listInUse),
	}
}

func listInUse(s *cli.Session, args []string) error {
	all, err := s.Call(client.ListInUse, client.None{})
	if err != nil {
		return err
	}

	if len(args) == 0 {
		return s.Print(all, func(w io.Writer) { printInUseLists(w, all) })
	}

	i := slices.IndexFunc(all, func(l client.InUseList) bool { return l.Name == args[0] })
	if i < 0 {
		return cli.NoSuchName("there is no in-use list named %s; `pier image in-use ls` shows the lists", args[0])
	}

	return s.Print(all[i], func(w io.Writer) {
		for _, name := range all[i].Images {
			cli.Row(w, name)
		}
		for _, name := range all[i].Missing {
			cli.NamedRow(w, name, name+" (missing here)")
		}
	})
}

func printInUseLists(w io.Writer, lists []client.InUseList) {
	cli.Header(w, "NAME\tIMAGES\tMISSING\tREPORTED\tOWNER", "OWNER")
	for _, l := range lists {
		cli.Row(w,
			l.Name, len(l.Images), len(l.Missing), cli.Ago(l.Reported), cmp.Or(l.Owner, "-"))
	}
}

// inUseRemoval describes `pier image in-use rm`, after which retention can delete the images that the list has
// protected.
func inUseRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	list, err := s.FindListed(client.ListInUse, "list", args[0], func(l client.InUseList) string { return l.Name })
	if err != nil {
		return cli.Effect{}, err
	}

	removal := cli.Effect{
		Details: list.Images,
		Summary: fmt.Sprintf("the list %s would no longer protect %s from retention and garbage collection",
			list.Name, cli.Counted(len(list.Images), "image")),
		Changes: append(cli.Removes("in-use list", list.Name), cli.Removes("protection", list.Images...)...),
	}
	if len(list.Images) > 0 {
		removal.Question = "Remove it?"
	}

	return removal, nil
}
