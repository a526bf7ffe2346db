package mirror

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewUpstream returns the `pier upstream` command.
func NewUpstream() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"NAME": upstreamNames, "IMAGE": heldImages}}
	return s.Group("upstream", "Cache or mirror another registry, such as Docker Hub",
		"  pier upstream add docker.io\n  pier upstream add old.lan:5000 --as / --ahead '**'\n  pier upstream ls",
		newUpstreamAdd(s), newUpstreamList(s), newUpstreamSet(s), newUpstreamTest(s), newUpstreamSync(s),
		newUpstreamAccept(s), newUpstreamUnblock(s), newUpstreamRemove(s))
}

// upstreamFlags holds the flags of `pier upstream add` and `pier upstream set`. Most flags need no field here, because
// the request method looks them up by the names in client.UpstreamSettingNames.
type upstreamFlags struct {
	passwordFile string
}

func (u *upstreamFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.SortFlags = false

	flags.String("user", "", "user name for the upstream registry")
	flags.StringVar(&u.passwordFile, "password-file", "",
		"file with the password or token of --user; - for standard input")
	flags.String("ca", "", "file with the upstream's CA certificate (PEM), in addition to the system's CAs")
	flags.String("url", "", "URL of the registry, if it isn't at the host in NAME")

	flags.String("as", "", "prefix for the names of the mirrored repositories, or / for none (default NAME)")
	flags.Bool("offline", false, "never contact the upstream; fill its repositories by pushing or importing")
	flags.StringSlice("allow", nil,
		"mirror only the repositories that match these patterns, such as 'library/*' (default all)")
	flags.String("fresh", "", "how long a cached tag is served before Pier checks the upstream again (default 1m)")
	flags.String("delay", "", "how long to keep serving the old image after a tag changes upstream, such as 3d")
	flags.String("timeout", "", "how long a pull waits for each response from the upstream (default 3s)")
	flags.String("limit", "", "cache size above which the least recently pulled images are evicted, such as 500GiB")

	flags.StringSlice("ahead", nil, "sync these repositories on a schedule, before clients pull them, such as '**'")
	flags.StringSlice("tags", nil, "with --ahead, sync only these tags, such as 'v*'")
	flags.StringSlice("platform", nil, "with --ahead, sync only these platforms, such as linux/amd64")
	flags.String("every", "", "with --ahead, the interval between sync runs (default 1h)")

	// --user names an account at the upstream, so it must not be completed with the accounts of this registry.
	cli.CompleteFlag(cmd, "user")
	cli.CompleteFlag(cmd, "platform", "linux/amd64", "linux/arm64", "linux/arm/v7", "windows/amd64")
}

// request returns a request with the settings that were given on the command line. It reads the CA certificate and the
// password from their files.
func (u *upstreamFlags) request(cmd *cobra.Command, name string) (client.UpstreamRequest, error) {
	settings := client.UpstreamSettings{}
	for _, setting := range client.UpstreamSettingNames {
		flag := cmd.Flags().Lookup(setting)
		if !flag.Changed {
			continue
		}

		if list, ok := flag.Value.(pflag.SliceValue); ok {
			settings[setting] = strings.Join(list.GetSlice(), " ")
		} else {
			settings[setting] = flag.Value.String()
		}
	}

	if file := settings["ca"]; file != "" {
		ca, err := cli.ReadCA(file)
		if err != nil {
			return client.UpstreamRequest{}, err
		}
		settings["ca"] = ca
	}

	if settings["user"] != "" && u.passwordFile == "" {
		return client.UpstreamRequest{}, cli.UsageError("--user needs --password-file")
	}

	password, err := cli.ReadRegistryPassword(cmd, u.passwordFile)
	if err != nil {
		return client.UpstreamRequest{}, err
	}

	return client.UpstreamRequest{Name: name, Settings: settings, Password: password}, nil
}

const upstreamAddHelp = "NAME is the registry's host, such as docker.io or old.lan:5000. If it includes a path,\n" +
	"as in hq.lan/team, only the repositories below that path are mirrored.\n\n" +
	"Pier acts as a pull-through cache: it fetches an image when a client first pulls it. A\n" +
	"repository such as docker.io/library/alpine has the same name in Pier, unless --as sets\n" +
	"another prefix. Mirrored repositories don't accept pushes, and repositories that were\n" +
	"pushed to Pier are never overwritten.\n\n" +
	"With --ahead, Pier also syncs whole repositories on a schedule. To migrate from a\n" +
	"registry, add it with --as / --ahead '**', and finish with `pier upstream rm`.\n\n" +
	"Anyone with the pull permission on the mirrored repositories can read everything that\n" +
	"--user can read at the upstream; use --allow to restrict that. The password is stored\n" +
	"unencrypted in the cluster's state, so use a token that can only pull."

func newUpstreamAdd(s *cli.Session) *cobra.Command {
	flags := &upstreamFlags{}

	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a pull-through cache or a mirror of another registry",
		Long:  upstreamAddHelp,
		Example: "  pier upstream add docker.io --user acme --password-file hub.txt\n" +
			"  pier upstream add quay.io --delay 3d\n" +
			"  pier upstream add docker.io --offline --as /\n" +
			"  pier upstream add old.lan:5000 --as / --ahead '**' --dry-run",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return addUpstream(s, args[0], flags)
		},
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&s.DryRun, "dry-run", false,
		"test the settings and show how much --ahead would sync, without changing anything")

	return cmd
}

func addUpstream(s *cli.Session, name string, flags *upstreamFlags) error {
	request, err := flags.request(s.Cmd, name)
	if err != nil {
		return err
	}

	if s.DryRun {
		return planUpstream(s, client.PlanRequest{UpstreamRequest: request, New: true})
	}

	change, err := cli.CallAndPrint(s, client.AddUpstream, request, func(w io.Writer, c client.UpstreamChange) {
		if c.Failure != "" {
			fmt.Fprintf(w, "added %s, but nothing can be copied from it yet\n", c.Name)
			return
		}
		fmt.Fprintf(w, "added %s: %s\n", c.Name, upstreamEffect(s, c))
	})

	warnOfUpstream(s, change)
	return err
}

// upstreamEffect tells the user how clients can pull the images of a newly added upstream.
func upstreamEffect(s *cli.Session, c client.UpstreamChange) string {
	example := "NAME"
	if c.Name == "docker.io" {
		example = "library/alpine"
	}

	host := cmp.Or(s.Server, c.Registry)
	host = strings.TrimPrefix(host, "http://")
	host = strings.TrimPrefix(host, "https://")
	host = strings.TrimSuffix(host, "/")
	localName := host + "/" + strings.TrimLeft(c.Settings["as"]+"/"+example, "/")

	switch {
	case c.Settings["offline"] != "":
		return fmt.Sprintf("clients that use this mirror get %s/%s from %s; push or import it there",
			c.Name, example, localName)
	case c.Settings["ahead"] != "":
		return "its images can be pulled here from now on, and are being copied. Push there until you remove it."
	}

	return fmt.Sprintf("%s/%s is now also %s", c.Name, example, localName)
}

// warnOfUpstream warns if the upstream is failing, or if some of its repositories have the same names as local
// repositories.
func warnOfUpstream(s *cli.Session, c client.UpstreamChange) {
	if c.Failure != "" {
		s.Warn(fmt.Sprintf("%s fails: %s; `pier upstream set %[1]s` changes its settings", c.Name, c.Failure))
	}
	if len(c.Collisions) > 0 {
		s.Warn(collisionsText(c.Collisions))
	}
	if len(c.Excluded) > 0 {
		s.Warn(excludedText(c.Excluded))
	}
	if c.RequiresSignatures {
		s.Warn(client.FallbackWarning(c.Name))
	}
}

func excludedText(names []string) string {
	return "the allow list excludes these mirrored repositories, so they can't be pulled (`pier repo rm` deletes them): " +
		strings.Join(names, ", ")
}

func collisionsText(names []string) string {
	return "these repositories were pushed here, so they are not copied: " + strings.Join(names, ", ")
}

func newUpstreamSet(s *cli.Session) *cobra.Command {
	flags := &upstreamFlags{}

	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Change the settings of an upstream",
		Long: "Settings that you leave out keep their values. An empty value, as in --delay '', restores the\n" +
			"default. You can't change --as, because the prefix is part of the names of the mirrored\n" +
			"repositories.",
		Example: "  pier upstream set docker.io --limit 500GiB\n  pier upstream set docker.io --password-file hub.txt",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return setUpstream(s, args[0], flags)
		},
	}
	flags.add(cmd)

	return s.AsksFirst(cmd)
}

func setUpstream(s *cli.Session, name string, flags *upstreamFlags) error {
	request, err := flags.request(s.Cmd, name)
	if err != nil {
		return err
	}
	if len(request.Settings) == 0 && request.Password == "" {
		return cli.UsageError("name a setting to change%s", cli.SeeHelp)
	}

	if s.DryRun {
		return planUpstream(s, client.PlanRequest{UpstreamRequest: request})
	}

	lookUp := func() (cli.Effect, error) { return upstreamChange(s, request) }
	if proceed, err := s.LookUpAndConfirm(lookUp); !proceed {
		return err
	}

	change, err := cli.CallAndPrint(s, client.SetUpstream, request, func(w io.Writer, c client.UpstreamChange) {
		fmt.Fprintf(w, "changed %s\n", c.Name)
		printUpstreamSettings(w, c.Settings)
	})

	warnOfUpstream(s, change)
	return err
}

// planUpstream implements --dry-run: it prints what a change or a sync would do. The exit code is 1 if the upstream is
// failing, or if some images couldn't be copied.
func planUpstream(s *cli.Session, request client.PlanRequest) error {
	change, err := cli.CallAndPrint(s, client.PlanUpstream, request, printUpstreamPlan)

	isComplete := change.Plan == nil || change.Plan.Complete()
	return cli.ExitUnless(change.Failure == "" && isComplete, cli.ExitFailure, err)
}

func printUpstreamPlan(w io.Writer, c client.UpstreamChange) {
	if c.Failure != "" {
		fmt.Fprintf(w, "%s fails: %s\n", c.Name, c.Failure)
	}

	if p := c.Plan; p != nil {
		fmt.Fprintf(w, "would copy %d of %s in %s, %s\n", p.Changed, cli.Counted(p.Tags, "tag"),
			cli.Counted(p.Repositories, "repository"), cli.FormatSize(p.Bytes))
		printSyncProblems(w, *p)
	} else {
		printUpstreamSettings(w, c.Settings)
		if len(c.Collisions) > 0 {
			fmt.Fprintln(w, collisionsText(c.Collisions))
		}
	}
	if len(c.Excluded) > 0 {
		fmt.Fprintln(w, excludedText(c.Excluded))
	}

	fmt.Fprintln(w, "nothing was changed (--dry-run)")
}

func newUpstreamTest(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "test NAME",
		Short: "Check that an upstream is reachable and accepts its credentials",
		Long: "The check runs on the node that this command talks to.\n\n" +
			"The exit code is 0 if the check succeeds, and 1 if not.",
		Example: "  pier upstream test docker.io",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(testUpstream),
	}
}

func testUpstream(s *cli.Session, args []string) error {
	request := client.UpstreamName{Name: args[0]}
	result, err := cli.CallAndPrint(s, client.TestUpstream, request, func(w io.Writer, result client.UpstreamTest) {
		if result.Failure != "" {
			fmt.Fprintf(w, "%s fails: %s\n", request.Name, result.Failure)
		} else {
			fmt.Fprintf(w, "%s answers in %d ms\n", request.Name, result.Milliseconds)
		}
	})

	return cli.ExitUnless(result.Failure == "", cli.ExitFailure, err)
}

func newUpstreamAccept(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "accept IMAGE",
		Short: "Apply a pending tag update now, without waiting for --delay",
		Long: "IMAGE is REPOSITORY:TAG. With REPOSITORY:TAG@DIGEST, the tag is updated only if the pending image\n" +
			"has that digest. `pier upstream ls NAME` lists the pending updates.",
		Example: "  pier upstream accept docker.io/library/alpine:3",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(acceptUpdate),
	}
}

func acceptUpdate(s *cli.Session, args []string) error {
	img, err := cli.ParseTag(args[0])
	if err != nil {
		return err
	}

	request := client.MoveRequest{Repository: img.Repo, Tag: img.Tag, Digest: img.Digest}
	_, err = cli.CallAndPrint(s, client.AcceptMove, request, func(w io.Writer, m client.WaitingMove) {
		fmt.Fprintf(w, "%s:%s now points at %s\n", m.Repository, m.Tag, m.Digest)
	})
	return err
}

func newUpstreamUnblock(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "unblock IMAGE",
		Short: "Let a purged image be fetched from its upstream again",
		Long: "IMAGE is REPOSITORY@DIGEST. Purging a mirrored image with `pier image rm --purge` also blocks it, " +
			"so that the\n" +
			"next pull doesn't bring it back. `pier upstream ls NAME` lists the blocked images.",
		Example: "  pier upstream unblock docker.io/library/alpine@sha256:243c259af2c3",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(unblockImage),
	}
}

func unblockImage(s *cli.Session, args []string) error {
	img := cli.ParseImage(args[0])
	if img.Digest == "" {
		return cli.UsageError("%q: want REPOSITORY@DIGEST; `pier upstream ls NAME` lists the blocked images", args[0])
	}

	request := client.BlockedImage{Repository: img.Repo, Digest: img.Digest}
	_, err := cli.CallAndPrint(s, client.UnblockImage, request, func(w io.Writer, b client.BlockedImage) {
		fmt.Fprintf(w, "%s can be pulled from its upstream again\n", cli.Image{Repo: b.Repository, Digest: b.Digest})
	})
	return err
}

// upstreamNames returns the names of the upstreams as shell completions, or well-known registries for a new upstream.
func upstreamNames(s *cli.Session, _ string) (names []string) {
	if s.Cmd.Name() == "add" {
		return []string{"docker.io", "ghcr.io", "quay.io", "registry.k8s.io"}
	}

	upstreams, _ := cli.Call(s, client.ListUpstreams, client.None{})
	for _, upstream := range upstreams {
		names = append(names, upstream.Name)
	}

	return names
}

// heldImages returns shell completions: the blocked images for `pier upstream unblock`, and otherwise the tags that
// have a pending update.
func heldImages(s *cli.Session, _ string) (names []string) {
	upstreams, _ := cli.Call(s, client.ListUpstreams, client.None{})
	for _, upstream := range upstreams {
		switch {
		case s.Cmd.Name() == "unblock":
			details, _ := cli.Call(s, client.GetUpstream, client.NameRequest{Name: upstream.Name})
			for _, blocked := range details.Blocked {
				names = append(names, blocked.Repository+"@"+blocked.Digest)
			}

		case upstream.Waiting > 0:
			details, _ := cli.Call(s, client.GetUpstream, client.NameRequest{Name: upstream.Name})
			for _, update := range details.Moves {
				names = append(names, update.Repository+":"+update.Tag)
			}
		}
	}

	return names
}

// upstreamChange describes `pier upstream set`, which blocks the mirrored repositories that a new allow list excludes.
func upstreamChange(s *cli.Session, request client.UpstreamRequest) (cli.Effect, error) {
	blocked, err := request.NewlyExcluded(func(plan client.PlanRequest) (client.UpstreamChange, error) {
		return cli.Call(s, client.PlanUpstream, plan)
	})
	if err != nil || len(blocked) == 0 {
		return cli.Effect{}, err
	}

	return cli.Effect{
		Summary:  "the allow list would block pulls from mirrored repositories such as " + strings.Join(blocked, ", "),
		Question: "Block them?",
	}, nil
}
