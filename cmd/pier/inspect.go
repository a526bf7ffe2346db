package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newInspect() *cobra.Command {
	s := &controlOptions{}
	var platform string

	cmd := &cobra.Command{
		Use:   "inspect IMAGE",
		Short: "Show an image's digest, tags, platforms, configuration, layers, attachments and findings",
		Long: "IMAGE is REPOSITORY:TAG or REPOSITORY@DIGEST. Inspecting an image doesn't count as a pull, and fetches\n" +
			"nothing from an upstream. Use `pier verify` to check the image's signatures.",
		Example: "  pier inspect team/app:1.2\n  pier inspect team/app:1.2 --platform linux/arm64 -o json",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			described, err := describeImage(s, parseImage(args[0]), platform)
			if err != nil {
				return err
			}

			for _, omission := range described.Omitted {
				s.warn(omission)
			}
			return s.print(described, func(w io.Writer) { printImage(w, described) })
		},
	}
	cmd.Flags().StringVar(&platform, "platform", "", "platform to show, such as linux/arm64 (default: the first one)")
	s.addFlags(cmd)

	return cmd
}

func describeImage(s *controlOptions, img image, platform string) (client.Image, error) {
	if img.tag == "" && img.digest == "" {
		return client.Image{}, usageError("%s: name a tag or a digest, such as %s:1.2", img, img)
	}

	request := client.InspectRequest{Repository: img.repo, Tag: img.tag, Digest: img.digest, Platform: platform}
	return callAPI(s, client.InspectImage, request)
}

func printImage(w io.Writer, img client.Image) {
	printProperty(w, "Repository", img.Repository)
	printProperty(w, "Digest", img.Digest)
	printProperty(w, "Tags", namesOrNone(img.Tags))
	printProperty(w, "Type", img.Kind+" ("+img.MediaType+")")
	printProperty(w, "Size", size(img.Bytes))
	printProperty(w, "Stored", localTime(img.Stored)+" by "+userName(img.By))
	printProperty(w, "Annotations", sortedPairs(img.Annotations)...)

	var attached []string
	for _, attachment := range img.Attachments {
		attached = append(attached, describeAttachment(attachment))
	}
	printProperty(w, "Attached", attached...)

	if len(img.Platforms) > 1 {
		printProperty(w, "Platforms", strings.Join(img.Platforms, ", "))
	}
	printProperty(w, "Platform", img.Platform)
	if !img.Created.IsZero() {
		printProperty(w, "Built", localTime(img.Created))
	}
	if img.Findings != nil {
		printImageFindings(w, *img.Findings)
	}

	config := img.Config
	printProperty(w, "Command", strings.Join(slices.Concat(config.Entrypoint, config.Cmd), " "))
	printProperty(w, "User", config.User)
	printProperty(w, "Directory", config.WorkingDir)
	printProperty(w, "Ports", strings.Join(config.Ports, ", "))
	printProperty(w, "Volumes", config.Volumes...)
	printProperty(w, "Environment", config.Env...)
	printProperty(w, "Labels", sortedPairs(config.Labels)...)

	if len(img.Layers) > 0 {
		fmt.Fprintln(w, "\nLAYER\tSIZE\tCONTENT")
	}
	for _, layer := range img.Layers {
		fmt.Fprintf(w, "%s\t%s\t%s\n", shortDigest(layer.Digest), size(layer.Bytes), singleLine(layer.Description))
	}
}

func describeAttachment(attachment client.ImageAttachment) string {
	text := shortDigest(attachment.Digest) + " " + attachment.Kind + " " + attachment.Type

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
	var parts []string
	for _, count := range findings.Counts {
		parts = append(parts, fmt.Sprintf("%d %s", count.Count, count.Severity))
	}

	isComplete := findings.Unreadable == 0 && findings.Omitted == 0

	switch {
	case len(parts) == 0 && !isComplete:
		parts = append(parts, "unknown")
	case len(parts) == 0 && findings.Scanned:
		parts = append(parts, "no findings")
	case len(parts) == 0:
		parts = append(parts, "not scanned")
	case !findings.Scanned:
		parts = append(parts, "partly scanned")
	}

	if findings.Unreadable > 0 {
		parts = append(parts, counted(findings.Unreadable, "report")+" couldn't be read")
	}
	if findings.Omitted > 0 {
		parts = append(parts, "at least "+counted(findings.Omitted, "report")+" left out")
	}
	printProperty(w, "Findings", strings.Join(parts, ", "))
	printProperty(w, "Scan error", findings.Failure)

	var dismissed []string
	for _, finding := range findings.Dismissed {
		dismissed = append(dismissed, describeDismissal(finding.ID, finding.Package, finding.Dismissal))
	}
	printProperty(w, "Dismissed", dismissed...)
}

// sortedPairs returns the entries of a map in the form NAME=VALUE, sorted by name.
func sortedPairs(values map[string]string) []string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		pairs = append(pairs, name+"="+values[name])
	}
	return pairs
}
