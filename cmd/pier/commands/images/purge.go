package images

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
)

// purgeImages implements `pier rm --purge`, which removes images permanently instead of moving them to the trash.
func purgeImages(s *cli.Session, args []string) error {
	requests, err := purgeRequests(s, args)
	if err != nil {
		return err
	}

	names, err := describeWithTags(s, requests)
	if err != nil {
		return err
	}

	summary := cli.Counted(len(requests), "image")
	planned := cli.Effect{
		Details:  names,
		Summary:  summary + " would be removed for good",
		Question: cli.AskToContinue,
		Preview:  requests,
	}
	if proceed, err := s.Confirm(planned); !proceed {
		return err
	}

	result, err := purgeAll(s, requests)
	if err != nil {
		return err
	}

	return s.Print(result, func(w io.Writer) {
		fmt.Fprintf(w, "removed %s for good; ", summary)
		printGCResult(w, result)
		if len(result.Shared) > 0 {
			fmt.Fprintf(w, "These layers stay, since other images have them too (`pier why DIGEST` names them):\n  %s\n",
				strings.Join(result.Shared, "\n  "))
		}
		if result.Blocked {
			fmt.Fprintln(w, "Pier won't fetch a purged image from its upstream again, until you run `pier upstream unblock`.\n"+
				"Clients that fall back to the upstream can still get the image there.")
		}
		fmt.Fprintln(w, "Other repositories, earlier backups and pulled copies are unchanged. Revoke any leaked secret.")
	})
}

// purgeRequests returns one request for each distinct image that the arguments select. Every argument must match.
func purgeRequests(s *cli.Session, args []string) ([]client.PurgeRequest, error) {
	var requests []client.PurgeRequest
	seen := make(map[client.PurgeRequest]bool)

	for _, arg := range args {
		found, err := findToPurge(s, cli.ParseImage(arg))
		if err != nil {
			return nil, err
		}
		if len(found) == 0 {
			return nil, fmt.Errorf("no image matches %s; `pier tag ls` and `pier trash ls` list the images", arg)
		}

		for _, request := range found {
			if !seen[request] {
				seen[request] = true
				requests = append(requests, request)
			}
		}
	}

	return requests, nil
}

// purgeAll purges the images one after another, and returns the combined result.
func purgeAll(s *cli.Session, requests []client.PurgeRequest) (client.Collected, error) {
	var total client.Collected

	for _, request := range requests {
		result, err := cli.Call(s, client.Purge, request)
		if err != nil {
			return client.Collected{}, fmt.Errorf("%s: %w", cli.Image{Repo: request.Repository, Digest: request.Digest}, err)
		}

		total.Removed += result.Removed
		total.Blocked = total.Blocked || result.Blocked
		total.Freed += result.Freed
		total.Waiting = append(total.Waiting, result.Waiting...)
		total.Shared = append(total.Shared, result.Shared...)
	}

	slices.Sort(total.Waiting)
	total.Waiting = slices.Compact(total.Waiting)

	slices.Sort(total.Shared)
	total.Shared = slices.Compact(total.Shared)

	// A layer that was still shared when one image was purged may have been removed along with a later image.
	if len(requests) > 1 {
		total.Shared = slices.DeleteFunc(total.Shared, func(layer string) bool {
			reasons, err := cli.Call(s, client.Why, client.WhyRequest{Digest: layer})
			return err == nil && len(reasons) == 0
		})
	}

	return total, nil
}

// findToPurge returns the images that one argument selects. It searches the trash only if no existing tag matches.
func findToPurge(s *cli.Session, img cli.Image) ([]client.PurgeRequest, error) {
	matches, err := newDeletion(s).find(img)
	if err != nil {
		return nil, err
	}

	var requests []client.PurgeRequest
	for _, match := range matches {
		if match.Digest != "" {
			requests = append(requests, client.PurgeRequest{Repository: match.Repository, Digest: match.Digest})
		}
		for _, tag := range match.Tags {
			requests = append(requests, client.PurgeRequest{Repository: match.Repository, Digest: tag.Digest})
		}
	}
	if len(requests) > 0 {
		return requests, nil
	}

	// A pattern such as * also selects the deleted images that have no tag.
	wanted := img
	if pattern.MatchTag("", img.Tag) {
		wanted.Tag = ""
	}

	trash, err := fetchTrash(s, wanted, cli.NoLimit)
	if err != nil {
		return nil, err
	}

	for _, entry := range trash {
		isImage := entry.Digest != ""
		if isImage && img.Selects(entry.Tag, entry.Digest) {
			requests = append(requests, client.PurgeRequest{Repository: entry.Repository, Digest: entry.Digest})
		}
	}

	return requests, nil
}

// describeWithTags returns one line for each image to purge. Each line also lists the tags that will be removed with
// the image.
func describeWithTags(s *cli.Session, requests []client.PurgeRequest) ([]string, error) {
	var lines []string

	for _, request := range requests {
		why := client.WhyRequest{Repository: request.Repository, Digest: request.Digest}
		reasons, err := cli.Call(s, client.Why, why)
		if err != nil {
			return nil, err
		}

		lines = append(lines, withTags(cli.Image{Repo: request.Repository, Digest: request.Digest}, reasons))
	}

	return lines, nil
}

// withTags returns the name of an image, followed by the tags among the reasons for keeping it.
func withTags(img cli.Image, reasons []client.Reason) string {
	line := img.String()
	for _, reason := range reasons {
		isTaggedDirectly := len(reason.Path) == 0 && len(reason.Tags) > 0
		if reason.Repository == img.Repo && isTaggedDirectly {
			line += ", tagged " + strings.Join(reason.Tags, ", ")
		}
	}

	return line
}
