package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/workloads"
)

// shownNames is how many images or hosts a line names.
const shownNames = 10

func newInUse() *cobra.Command {
	o := &controlOptions{}
	return o.group("in-use", "Report the images that run, so that policies keep them",
		"  kubectl get pods -A -o json | pier in-use set\n  pier in-use ls",
		newInUseSet(o), newInUseList(o),
		&cobra.Command{
			Use: "rm NAME", Short: "Remove a list, so that policies can delete its images", Args: cobra.ExactArgs(1),
			Example: "  pier in-use rm staging",
			RunE: runAction(o, client.RemoveInUse, func(args []string) (client.NameRequest, string) {
				return client.NameRequest{Name: args[0]}, "removed the list " + args[0]
			}),
		},
	)
}

func newInUseSet(o *controlOptions) *cobra.Command {
	var in client.InUseRequest
	var hosts []string
	var inCluster bool
	cmd := &cobra.Command{
		Use: "set", Short: "Replace your list of the images that run", Args: cobra.NoArgs,
		Long: "Standard input is the JSON of kubectl, or has the name of one image on each line. Only names with the\n" +
			"host of this registry count, in repositories that you may pull.\n\n" +
			"A list never expires. An empty, incomplete or too large list is refused, and the old one stays.",
		Example: "  kubectl get pods,replicasets,controllerrevisions,cronjobs -A -o json | pier in-use set\n" +
			"  docker ps --format '{{.Image}}' | pier in-use set\n  pier in-use set --in-cluster",
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := readWorkloads(cmd, inCluster)
			if err == nil {
				in.Images, err = o.ownImages(cmd, all, hosts)
			}
			if err != nil {
				return err
			}
			_, err = callAndPrint(cmd, o, client.SetInUse, in, func(w io.Writer, l client.InUseList) {
				fmt.Fprintf(w, "%s uses %s of this registry", l.Name, counted(len(l.Images)+len(l.Missing), "image"))
				if len(l.Missing) > 0 {
					fmt.Fprintf(w, "; missing here, or without the right pull: %s", firstNames(l.Missing))
				}
				fmt.Fprintln(w)
			})
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&in.Name, "name", "", "name of the list, for administrators (default: your name)")
	f.StringSliceVar(&hosts, "host", nil, "further names under which machines reach this registry")
	f.BoolVar(&inCluster, "in-cluster", false, "ask the API server of the Kubernetes cluster that this pod runs in")
	return cmd
}

func readWorkloads(cmd *cobra.Command, inCluster bool) (workloads.Images, error) {
	if inCluster {
		return workloads.Cluster{
			Host: os.Getenv("KUBERNETES_SERVICE_HOST"), Port: os.Getenv("KUBERNETES_SERVICE_PORT"),
			AccountDir: workloads.ServiceAccountDir,
		}.Read(cmd.Context())
	}
	if _, ok := terminal(cmd); ok {
		return nil, usageError("send the list to standard input, such as `kubectl get pods -A -o json | pier in-use set`")
	}
	return workloads.Read(cmd.InOrStdin())
}

// ownImages returns the names of the images that are in this registry, or at one of the further hosts.
func (o *controlOptions) ownImages(cmd *cobra.Command, all workloads.Images, hosts []string) (out []string, err error) {
	isOwn := map[string]bool{}
	for i := range all {
		own, asked := isOwn[i.Host]
		if !asked {
			if own = slices.Contains(hosts, i.Host) || slices.Contains(hosts, hostName(i.Host)); !own {
				if own, err = o.isOwnHost(cmd, i.Host); err != nil {
					return nil, err
				}
			}
			isOwn[i.Host] = own
		}
		if own {
			out = append(out, i.Name)
		}
	}
	switch {
	case len(all) == 0:
		return nil, errors.New("the list has no image with the host of a registry, so the old list stays")
	case len(out) == 0:
		return nil, fmt.Errorf("the list has no image of this registry, so the old list stays; if one of its hosts is this "+
			"registry, name it with --host: %s", firstNames(slices.Sorted(maps.Keys(isOwn))))
	}
	return slices.Compact(slices.Sorted(slices.Values(out))), nil
}

// firstNames returns the first names, and the number of the others.
func firstNames(names []string) string {
	if len(names) <= shownNames {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shownNames], ", "), len(names)-shownNames)
}

func newInUseList(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "ls [NAME]", Short: "List the lists, or the images of one", Args: cobra.MaximumNArgs(1),
		Example: "  pier in-use ls\n  pier in-use ls prod",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return runQuery(o, client.ListInUse, printInUseLists)(cmd, args)
			}
			all, err := callAPI(cmd, o, client.ListInUse, client.None{})
			if err != nil {
				return err
			}
			i := slices.IndexFunc(all, func(l client.InUseList) bool { return l.Name == args[0] })
			if i < 0 {
				return fmt.Errorf("no list has the name %s; `pier in-use ls` shows the lists", args[0])
			}
			return o.print(cmd, all[i], func(w io.Writer) {
				for _, name := range all[i].Images {
					fmt.Fprintln(w, name)
				}
				for _, name := range all[i].Missing {
					fmt.Fprintln(w, name, "(missing here)")
				}
			})
		},
	}
}

func printInUseLists(w io.Writer, lists []client.InUseList) {
	fmt.Fprintln(w, "NAME\tIMAGES\tMISSING\tREPORTED")
	for _, l := range lists {
		fmt.Fprintf(w, "%s\t%d\t%d\t%s\n", l.Name, len(l.Images)+len(l.Missing), len(l.Missing), ago(l.Reported))
	}
}

// inUseIn returns a text such as "in use in prod, reported 12 minutes ago".
func inUseIn(lists []client.InUse) string {
	var parts []string
	for _, l := range lists {
		parts = append(parts, "in "+l.Name+", reported "+ago(l.Reported))
	}
	return "in use " + strings.Join(parts, ", and ")
}
