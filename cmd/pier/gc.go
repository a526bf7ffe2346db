package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newGC() *cobra.Command {
	o, confirm, now := &controlOptions{}, confirmFlags{}, false
	cmd := &cobra.Command{
		Use: "gc [REPOSITORY]", Short: "Show how much space deleted images will free, or free it now",
		Args: cobra.MaximumNArgs(1),
		Long: "Every node removes deleted and replaced images automatically, once they can no longer be restored.\n" +
			"With --now, the nodes remove them immediately: in REPOSITORY, or in all repositories. That\n" +
			"needs the right admin.",
		Example: "  pier gc\n  pier gc --now team/app",
		RunE: func(cmd *cobra.Command, args []string) error {
			if !now {
				return fetch(o, client.GetCollection, printCollection)(cmd, args)
			}
			question := "This empties the trash and removes all images without a tag, also those in use by digest. " +
				"It can't be undone, and pushes under way may have to send layers again. Go on?"
			if err := confirm.ask(cmd, question); err != nil {
				return err
			}
			_, err := call(cmd, o, client.Collect, client.CollectRequest{Repository: strings.Join(args, "")}, printCollected)
			return err
		},
	}
	o.addFlags(cmd)
	confirm.add(cmd)
	cmd.Flags().BoolVar(&now, "now", false, "remove all images without a tag at once")
	return cmd
}

func printCollection(w io.Writer, c client.Collection) {
	fmt.Fprint(w, "Collection runs by itself. ")
	if c.Since.IsZero() {
		fmt.Fprintln(w, "It has freed nothing yet.")
	} else {
		fmt.Fprintf(w, "It has freed %s since %s.\n", size(c.Freed), localTime(c.Since))
	}
	if len(c.Next) == 0 {
		fmt.Fprintln(w, "Nothing waits to be removed.")
		return
	}
	fmt.Fprintln(w, "\nREMOVED ON\tSIZE\tMOSTLY IN")
	for _, r := range c.Next {
		fmt.Fprintf(w, "%s\t%s\t%s\n", day(r.When), size(r.Bytes), r.Repository)
	}
	fmt.Fprintln(w, "\nTo free it now: pier gc --now [REPOSITORY]")
}

func printCollected(w io.Writer, c client.Collected) {
	fmt.Fprintf(w, "freed %s on each node\n", size(c.Freed))
	if len(c.Waiting) > 0 {
		fmt.Fprintf(w, "%s did not answer, and will remove the files later\n", strings.Join(c.Waiting, ", "))
	}
}

func newWhy() *cobra.Command {
	o := &controlOptions{}
	cmd := &cobra.Command{
		Use: "why IMAGE", Short: "Show why a layer or an image is kept", Args: cobra.ExactArgs(1),
		Long:    "IMAGE is REPOSITORY:TAG, or the digest of an image or a layer.",
		Example: "  pier why team/app:1.2\n  pier why sha256:9f2c41d07be3",
		RunE: func(cmd *cobra.Command, args []string) error {
			i := parseImage(args[0])
			in := client.WhyRequest{Digest: cmp.Or(i.digest, args[0])}
			if i.digest == "" && i.tag != "" && i.repo != "sha256" && i.repo != "sha512" {
				in = client.WhyRequest{Repository: i.repo, Tag: i.tag}
			}
			_, err := call(cmd, o, client.Why, in, printReasons)
			return err
		},
	}
	o.addFlags(cmd)
	return cmd
}

func printReasons(w io.Writer, reasons []client.Reason) {
	if len(reasons) == 0 {
		fmt.Fprintln(w, "no repository has it")
	}
	for _, r := range reasons {
		fmt.Fprintf(w, "%s\t", r.Repository)
		for _, d := range r.Path {
			fmt.Fprintf(w, "part of %s, ", shortDigest(d))
		}
		switch {
		case len(r.InUse) > 0 && len(r.Tags) > 0:
			fmt.Fprintf(w, "tagged %s; kept: %s\n", strings.Join(r.Tags, ", "), inUseIn(r.InUse))
		case len(r.InUse) > 0:
			fmt.Fprintf(w, "without a tag; kept: %s\n", inUseIn(r.InUse))
		case len(r.Tags) > 0:
			fmt.Fprintf(w, "tagged %s\n", strings.Join(r.Tags, ", "))
		case r.Until.IsZero():
			fmt.Fprintln(w, "without a tag")
		default:
			fmt.Fprintf(w, "without a tag; will be removed on %s\n", day(r.Until))
		}
	}
}
