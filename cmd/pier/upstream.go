package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
)

func newUpstream() *cobra.Command {
	o := &controlOptions{}
	return o.group("upstream", "Cache, mirror or move in other registries",
		"  pier upstream add docker.io\n  pier upstream add old.lan:5000 --as / --ahead '**'\n  pier upstream ls",
		newUpstreamAdd(o), newUpstreamList(o), newUpstreamSet(o), newUpstreamTest(o), newUpstreamSync(o),
		newUpstreamAccept(o), newUpstreamRemove(o))
}

// upstreamFlags are the flags of add and set. Most are read by their names, see client.UpstreamSettingNames.
type upstreamFlags struct {
	passwordFile string
	dryRun       bool
}

func (u *upstreamFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.SortFlags = false
	f.String("user", "", "user to log in with at the upstream")
	f.StringVar(&u.passwordFile, "password-file", "", "file with the password or token of --user; - for standard input")
	f.String("ca", "", "file with the upstream's CA certificate (PEM), in addition to the system's CAs")
	f.String("url", "", "URL of the registry, if it isn't at the host in NAME")
	f.String("as", "", "prefix of the copies here, or / for none (default NAME)")
	f.Bool("offline", false, "fetch nothing; fill the repositories by push or import")
	f.StringSlice("allow", nil, "copy only these repositories, such as 'library/*' (default all)")
	f.String("fresh", "", "how long an answer about a tag is used before Pier asks again (default 1m)")
	f.String("delay", "", "how long a tag that moves upstream keeps its old image here, such as 3d")
	f.String("timeout", "", "how long a pull waits for each answer of the upstream (default 3s)")
	f.String("limit", "", "size above which the least recently pulled copies are evicted, such as 500GiB")
	f.StringSlice("ahead", nil, "copy these repositories before clients ask for them, such as '**'")
	f.StringSlice("tags", nil, "with --ahead, copy only these tags, such as 'v*'")
	f.StringSlice("platform", nil, "with --ahead, copy only these platforms, such as linux/amd64")
	f.String("every", "", "with --ahead, how often to copy again (default 1h)")
	f.BoolVar(&u.dryRun, "dry-run", false, "test the settings and count what --ahead would copy; change nothing")
	completeFlag(cmd, "user") // not the names of the accounts here
	completeFlag(cmd, "platform", "linux/amd64", "linux/arm64", "linux/arm/v7", "windows/amd64")
}

// request returns the change that the flags ask for.
func (u *upstreamFlags) request(cmd *cobra.Command, name string) (r client.UpstreamRequest, err error) {
	r = client.UpstreamRequest{Name: name, Settings: client.UpstreamSettings{}}
	for _, setting := range client.UpstreamSettingNames {
		f := cmd.Flags().Lookup(setting)
		if list, ok := f.Value.(pflag.SliceValue); ok && f.Changed {
			r.Settings[setting] = strings.Join(list.GetSlice(), " ")
		} else if f.Changed {
			r.Settings[setting] = f.Value.String()
		}
	}
	if file := r.Settings["ca"]; file != "" {
		if r.Settings["ca"], err = readCA(file); err != nil {
			return r, err
		}
	}
	if r.Settings["user"] != "" && u.passwordFile == "" {
		return r, usageError("--user needs --password-file")
	}
	r.Password, err = readSecret(cmd, u.passwordFile)
	return r, err
}

const upstreamAddHelp = "NAME is the registry's host, such as docker.io or old.lan:5000.\n" +
	"With a path, as in hq.lan/team, only the repositories below that path are copied.\n\n" +
	"Pier fetches an image when a client first pulls it. docker.io/library/alpine gets the same name\n" +
	"here, unless --as gives another prefix. With --ahead, Pier also copies whole repositories before\n" +
	"clients ask. Copies refuse pushes, and repositories that were pushed here are never overwritten.\n\n" +
	"Everyone that may pull the copies sees all that the login of --user sees; --allow narrows that.\n" +
	"The password is stored unencrypted in the cluster's state, so use a token that can only pull."

func newUpstreamAdd(o *controlOptions) *cobra.Command {
	flags := upstreamFlags{}
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Add a registry to copy images from", Args: cobra.ExactArgs(1), Long: upstreamAddHelp,
		Example: "  pier upstream add docker.io --user acme --password-file hub.txt\n" +
			"  pier upstream add quay.io --delay 3d\n" +
			"  pier upstream add docker.io --offline --as /\n" +
			"  pier upstream add old.lan:5000 --as / --ahead '**' --dry-run",
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := flags.request(cmd, args[0])
			if err != nil {
				return err
			}
			if flags.dryRun {
				return o.planUpstream(cmd, client.PlanRequest{UpstreamRequest: r, New: true})
			}
			change, err := callAndPrint(cmd, o, client.AddUpstream, r, func(w io.Writer, c client.UpstreamChange) {
				if c.Failure != "" {
					fmt.Fprintf(w, "added %s, but nothing can be copied from it yet\n", c.Name)
					return
				}
				fmt.Fprintf(w, "added %s: %s\n", c.Name, o.upstreamEffect(c))
			})
			o.warnOfUpstream(change)
			return err
		},
	}
	flags.add(cmd)
	return cmd
}

// upstreamEffect says what a new upstream does for clients.
func (o *controlOptions) upstreamEffect(c client.UpstreamChange) string {
	example := "NAME"
	if c.Name == "docker.io" {
		example = "library/alpine"
	}
	host := strings.TrimPrefix(strings.TrimPrefix(cmp.Or(o.server, c.Registry), "http://"), "https://")
	here := strings.TrimSuffix(host, "/") + "/" + strings.TrimLeft(c.Settings["as"]+"/"+example, "/")
	switch {
	case c.Settings["offline"] != "":
		return fmt.Sprintf("clients that use this mirror get %s/%s from %s; push or import it there", c.Name, example, here)
	case c.Settings["ahead"] != "":
		return "its images can be pulled here from now on, and are being copied. Push there until you remove it."
	}
	return fmt.Sprintf("%s/%s is now also %s", c.Name, example, here)
}

func (o *controlOptions) warnOfUpstream(c client.UpstreamChange) {
	if c.Failure != "" {
		o.warn(fmt.Sprintf("%s fails: %s; `pier upstream set %[1]s` changes its settings", c.Name, c.Failure))
	}
	if len(c.Collisions) > 0 {
		o.warn(collisionsText(c.Collisions))
	}
}

func collisionsText(names []string) string {
	return "these repositories were pushed here, so they are not copied: " + strings.Join(names, ", ")
}

func newUpstreamSet(o *controlOptions) *cobra.Command {
	flags := upstreamFlags{}
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Change the settings of an upstream", Args: cobra.ExactArgs(1),
		Long: "Settings that you don't name stay. An empty value, as in --delay '', restores the default.\n" +
			"--as can't change, since the copies have the prefix in their names.",
		Example: "  pier upstream set docker.io --limit 500GiB\n  pier upstream set docker.io --password-file hub.txt",
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := flags.request(cmd, args[0])
			switch {
			case err != nil:
				return err
			case len(r.Settings) == 0 && r.Password == "":
				return usageError("name a setting to change%s", seeHelp)
			case flags.dryRun:
				return o.planUpstream(cmd, client.PlanRequest{UpstreamRequest: r})
			}
			change, err := callAndPrint(cmd, o, client.SetUpstream, r, func(w io.Writer, c client.UpstreamChange) {
				fmt.Fprintf(w, "changed %s\n", c.Name)
				printUpstreamSettings(w, c.Settings)
			})
			o.warnOfUpstream(change)
			return err
		},
	}
	flags.add(cmd)
	return cmd
}

// planUpstream prints what a change would do. The exit code is 1 if the upstream or an image fails.
func (o *controlOptions) planUpstream(cmd *cobra.Command, r client.PlanRequest) error {
	change, err := callAndPrint(cmd, o, client.PlanUpstream, r, func(w io.Writer, c client.UpstreamChange) {
		if c.Failure != "" {
			fmt.Fprintf(w, "%s fails: %s\n", c.Name, c.Failure)
		}
		if p := c.Plan; p != nil {
			fmt.Fprintf(w, "would copy %d of %s in %s, %s\n", p.Changed, counted(p.Tags, "tag"),
				counted(p.Repositories, "repository"), size(p.Bytes))
			printSyncProblems(w, *p)
		} else {
			printUpstreamSettings(w, c.Settings)
			if len(c.Collisions) > 0 {
				fmt.Fprintln(w, collisionsText(c.Collisions))
			}
		}
		fmt.Fprintln(w, "nothing was changed (--dry-run)")
	})
	return exitUnless(change.Failure == "" && (change.Plan == nil || change.Plan.Complete()), 1, err)
}

func newUpstreamTest(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "test NAME", Short: "Ask whether an upstream answers and accepts its login", Args: cobra.ExactArgs(1),
		Long:    "The node that you talk to asks the upstream.\n\nExit code: 0 it answers, 1 it fails.",
		Example: "  pier upstream test docker.io",
		RunE: func(cmd *cobra.Command, args []string) error {
			r := client.UpstreamName{Name: args[0]}
			result, err := callAndPrint(cmd, o, client.TestUpstream, r, func(w io.Writer, t client.UpstreamTest) {
				if t.Failure != "" {
					fmt.Fprintf(w, "%s fails: %s\n", r.Name, t.Failure)
				} else {
					fmt.Fprintf(w, "%s answers in %d ms\n", r.Name, t.Milliseconds)
				}
			})
			return exitUnless(result.Failure == "", 1, err)
		},
	}
}

func newUpstreamAccept(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "accept IMAGE", Short: "Move a tag now that waits for the end of --delay", Args: cobra.ExactArgs(1),
		Long: "IMAGE is REPOSITORY:TAG. `pier upstream ls NAME` lists the waiting moves. With\n" +
			"REPOSITORY:TAG@DIGEST, the tag moves only if it waits for that image.",
		Example: "  pier upstream accept docker.io/library/alpine:3",
		RunE: func(cmd *cobra.Command, args []string) error {
			image, err := parseTag(args[0])
			if err != nil {
				return err
			}
			r := client.MoveRequest{Repository: image.repo, Tag: image.tag, Digest: image.digest}
			_, err = callAndPrint(cmd, o, client.AcceptMove, r, func(w io.Writer, m client.WaitingMove) {
				fmt.Fprintf(w, "%s:%s now points at %s\n", m.Repository, m.Tag, m.Digest)
			})
			return err
		},
	}
}

// upstreamArguments returns the names of the upstreams, or for the kind IMAGE the tags that wait.
func (o *controlOptions) upstreamArguments(cmd *cobra.Command, kind string) (names []string) {
	if cmd.Name() == "add" {
		return []string{"docker.io", "ghcr.io", "quay.io", "registry.k8s.io"}
	}
	all, _ := callAPI(cmd, o, client.ListUpstreams, client.None{})
	for _, u := range all {
		if kind == "NAME" {
			names = append(names, u.Name)
		} else if u.Waiting > 0 {
			u, _ = callAPI(cmd, o, client.GetUpstream, client.NameRequest{Name: u.Name})
			for _, m := range u.Moves {
				names = append(names, m.Repository+":"+m.Tag)
			}
		}
	}
	return names
}
