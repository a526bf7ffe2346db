package image

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/images/report"
)

// newShow returns the `pier image show` command.
func newShow() *cobra.Command {
	s := &cli.Session{}
	var platform string

	cmd := &cobra.Command{
		Use:   "show IMAGE",
		Short: "Show an image's digest, tags, platforms, configuration, layers, attachments and findings",
		Long: "IMAGE is REPOSITORY:TAG or REPOSITORY@DIGEST. Inspecting an image doesn't count as a pull, and fetches\n" +
			"nothing from an upstream. Use `pier image verify` to check the image's signatures.",
		Example: "  pier image show team/app:1.2\n  pier image show team/app:1.2 --platform linux/arm64 -o json",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			described, err := describeImage(s, cli.ParseImage(args[0]), platform)
			if err != nil {
				return err
			}

			for _, omission := range described.Omitted {
				s.Warn(omission)
			}
			return s.Print(described, func(w io.Writer) { printImage(w, described) })
		},
	}
	cmd.Flags().StringVar(&platform, "platform", "", "platform to show, such as linux/arm64 (default: the first one)")
	s.AddFlags(cmd)

	return cmd
}

func describeImage(s *cli.Session, img cli.Image, platform string) (client.Image, error) {
	if img.Tag == "" && img.Digest == "" {
		return client.Image{}, cli.UsageError("%s: name a tag or a digest, such as %s:1.2", img, img)
	}

	request := client.InspectRequest{Repository: img.Repo, Tag: img.Tag, Digest: img.Digest, Platform: platform}
	return s.Call(client.InspectImage, request)
}

func printImage(w io.Writer, img client.Image) {
	cli.PrintProperty(w, "Repository", img.Repository)
	cli.PrintProperty(w, "Digest", img.Digest)
	cli.PrintProperty(w, "Tags", cli.NamesOrNone(img.Tags))
	printOutlook(w, img.Untagged)
	cli.PrintProperty(w, "Type", img.Kind+" ("+img.MediaType+")")
	cli.PrintProperty(w, "Artifact type", img.ArtifactType)
	cli.PrintProperty(w, "Size", cli.FormatSize(img.Bytes))
	cli.PrintProperty(w, "Stored", cli.FormatTime(img.Stored)+" by "+cli.UserName(img.By))
	cli.PrintProperty(w, "Annotations", sortedPairs(img.Annotations)...)

	var attached []string
	for _, attachment := range img.Attachments {
		attached = append(attached, describeAttachment(attachment))
	}
	cli.PrintProperty(w, "Attached", attached...)

	if len(img.Platforms) > 1 {
		cli.PrintProperty(w, "Platforms", strings.Join(img.Platforms, ", "))
	}
	cli.PrintProperty(w, "Platform", img.Platform)
	if !img.Created.IsZero() {
		cli.PrintProperty(w, "Built", cli.FormatTime(img.Created))
	}
	if img.Findings != nil {
		printImageFindings(w, *img.Findings)
	}

	config := img.Config
	cli.PrintProperty(w, "Command", strings.Join(slices.Concat(config.Entrypoint, config.Cmd), " "))
	cli.PrintProperty(w, "User", config.User)
	cli.PrintProperty(w, "Directory", config.WorkingDir)
	cli.PrintProperty(w, "Ports", strings.Join(config.Ports, ", "))
	cli.PrintProperty(w, "Volumes", config.Volumes...)
	cli.PrintProperty(w, "Environment", config.Env...)
	cli.PrintProperty(w, "Labels", sortedPairs(config.Labels)...)

	if len(img.Layers) > 0 {
		fmt.Fprintln(w)
		cli.Header(w, "LAYER\tSIZE\tCONTENT")
	}
	for _, layer := range img.Layers {
		cli.Row(w,
			cli.ShortDigest(layer.Digest), cli.FormatSize(layer.Bytes), cli.SingleLine(layer.Description))
	}
}

func printOutlook(w io.Writer, outlook client.Outlook) {
	cli.PrintProperty(w, "Former tag", outlook.FormerTag)
	if !outlook.Since.IsZero() {
		cli.PrintProperty(w, "Untagged", cli.Ago(outlook.Since))
	}
	cli.PrintProperty(w, "Status", describeStatus(outlook.Reasons)...)
}

func describeAttachment(attachment client.ImageAttachment) string {
	text := cli.ShortDigest(attachment.Digest) + " " + attachment.Kind + " " + attachment.Type

	switch {
	case attachment.Inherited:
		return text + " (from an index)"
	case attachment.Platform != "":
		return text + " (" + attachment.Platform + ")"
	default:
		return text
	}
}

// printImageFindings prints the counts of an image's findings, what they don't cover, and the dismissed findings.
func printImageFindings(w io.Writer, findings client.ImageFindings) {
	cli.PrintProperty(w, "Findings", describeFindings(findings))
	cli.PrintProperty(w, "Scan error", findings.Failure)

	var dismissed []string
	for _, finding := range findings.Dismissed {
		dismissed = append(dismissed, cli.DescribeDismissal(finding.ID, finding.Package, finding.Dismissal))
	}
	cli.PrintProperty(w, "Dismissed", dismissed...)
}

// describeFindings returns the counts of an image's findings, followed by what they don't cover.
func describeFindings(findings client.ImageFindings) string {
	var parts []string
	for _, count := range findings.Counts {
		parts = append(parts, fmt.Sprintf("%d %s", count.Count, count.Severity))
	}

	switch {
	case findings.Verdict == string(report.VerdictClean):
		parts = append(parts, "no findings")
	case len(parts) == 0 && !slices.Equal(findings.Reasons, []string{string(report.NotScanned)}):
		parts = append(parts, "unknown")
	}

	for _, reason := range findings.Reasons {
		if reason != string(report.Unread) {
			parts = append(parts, reason)
		}
	}

	if findings.Ignored > 0 {
		parts = append(parts, cli.Counted(findings.Ignored, "VEX statement")+" ignored")
	}
	if findings.Unreadable > 0 {
		parts = append(parts, cli.Counted(findings.Unreadable, "report")+" couldn't be read")
	}
	if findings.UnreadableSBOMs > 0 {
		parts = append(parts, cli.Counted(findings.UnreadableSBOMs, "SBOM")+" couldn't be read")
	}
	if findings.Omitted > 0 {
		parts = append(parts, "at least "+cli.Counted(findings.Omitted, "report")+" left out")
	}
	return strings.Join(parts, ", ")
}

// sortedPairs returns the entries of a map in the form NAME=VALUE, sorted by name.
func sortedPairs(values map[string]string) []string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		pairs = append(pairs, name+"="+values[name])
	}
	return pairs
}
