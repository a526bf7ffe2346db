package image

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/trash"
	"pier/internal/pattern"
)

// purgeImages implements `pier image rm --purge`, which removes images permanently instead of moving them to the trash.
func purgeImages(s *cli.Session, args []string) error {
	requests, err := purgeRequests(s, args)
	if err != nil {
		return err
	}

	affected := cli.Impact{Session: s}
	names := make([]string, len(requests))
	var earlier []client.EarlierImages

	for i, request := range requests {
		preview, err := affected.Add(client.PreviewRequest{Repository: request.Repository, Digests: request.Digest})
		if err != nil {
			return err
		}

		names[i] = cli.NameWithTags(request.Repository, request.Digest, preview)
		warnOfOtherTags(s, request.Repository, preview, args)
		earlier = append(earlier, preview.Earlier)
	}

	summary := cli.Counted(len(requests), "image")
	outcome := summary + " would be removed for good"
	if left := describeEarlier(mergeEarlier(earlier, requests)); left != "" {
		outcome += "\n" + left
	}

	planned := cli.Effect{
		Details:  names,
		Summary:  affected.Summary(outcome),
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
		trash.PrintGCResult(w, result)
		if len(result.Shared) > 0 {
			fmt.Fprintf(w, "These layers stay, since other images have them too (`pier storage why DIGEST` names them):\n  %s\n",
				strings.Join(result.Shared, "\n  "))
		}
		printEarlier(w, result.Earlier)
		if result.Blocked {
			fmt.Fprintln(w, "Pier won't fetch a purged image from its upstream again, until you run `pier upstream unblock`.\n"+
				"Clients that fall back to the upstream can still get the image there.")
		}
		fmt.Fprintln(w, "Other repositories, earlier backups and pulled copies are unchanged. Revoke any leaked secret.")
	})
}

// mergeEarlier combines the earlier images of several purges, and leaves out those that are purged themselves.
func mergeEarlier(lists []client.EarlierImages, purged []client.PurgeRequest) client.EarlierImages {
	isSeen := make(map[string]bool)
	for _, request := range purged {
		isSeen[request.Repository+"@"+request.Digest] = true
	}

	var merged client.EarlierImages
	for _, list := range lists {
		merged.Incomplete = merged.Incomplete || list.Incomplete

		for _, image := range list.Images {
			if !isSeen[image] {
				isSeen[image] = true
				merged.Images = append(merged.Images, image)
			}
		}
	}
	return merged
}

// describeEarlier says how many earlier images a purge leaves. The result is empty if there are none.
func describeEarlier(earlier client.EarlierImages) string {
	const text = "earlier images of the purged tags remain, and may contain the same secret: "

	switch count := len(earlier.Images); {
	case earlier.Incomplete && count == 0:
		return "earlier images of the purged tags may remain; there are too many untagged images to tell"
	case earlier.Incomplete:
		return fmt.Sprint(text, "at least ", count)
	case count > 0:
		return fmt.Sprint(text, count)
	}
	return ""
}

// printEarlier names the first few earlier images that a purge has left, and says how to purge them.
func printEarlier(w io.Writer, earlier client.EarlierImages) {
	description := describeEarlier(earlier)
	if description == "" {
		return
	}

	fmt.Fprintln(w, description)
	for _, image := range earlier.Images[:min(len(earlier.Images), cli.MaxPromptDetails)] {
		fmt.Fprintln(w, "  "+image)
	}
	fmt.Fprintln(w, "To list them: pier image history REPOSITORY:TAG, or pier image ls --untagged REPOSITORY")
	fmt.Fprintln(w, "To purge one: pier image rm --purge REPOSITORY@DIGEST")
}

// warnOfOtherTags names the tags that a purge removes although no argument selects them. Unlike the question, a warning
// also shows with --yes.
func warnOfOtherTags(s *cli.Session, repo string, preview client.Preview, args []string) {
	for _, entry := range preview.Affected {
		isSelected := slices.ContainsFunc(args, func(arg string) bool {
			img := cli.ParseImage(arg)
			img.Tag = cmp.Or(img.Tag, "*")
			return pattern.Pattern(img.Repo).Match(repo) && img.Selects(entry.Tag, entry.Digest)
		})
		if entry.Tag != "" && !isSelected {
			s.Warn(repo + ":" + entry.Tag + " points at a selected image, so the purge removes that tag too")
		}
	}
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
			return nil, cli.NoSuchImage("no image matches %s; `pier image ls` and `pier trash ls` list the images", arg)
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
	var earlier []client.EarlierImages

	for _, request := range requests {
		result, err := s.Call(client.Purge, request)
		if err != nil {
			return client.Collected{}, fmt.Errorf("%s: %w", cli.Image{Repo: request.Repository, Digest: request.Digest}, err)
		}

		total.Removed += result.Removed
		total.Blocked = total.Blocked || result.Blocked
		total.Freed += result.Freed
		total.Waiting = append(total.Waiting, result.Waiting...)
		total.Shared = append(total.Shared, result.Shared...)
		earlier = append(earlier, result.Earlier)
	}

	total.Earlier = mergeEarlier(earlier, requests)

	slices.Sort(total.Waiting)
	total.Waiting = slices.Compact(total.Waiting)

	slices.Sort(total.Shared)
	total.Shared = slices.Compact(total.Shared)

	// A layer that was still shared when one image was purged may have been removed along with a later image.
	if len(requests) > 1 {
		total.Shared = slices.DeleteFunc(total.Shared, func(layer string) bool {
			reasons, err := s.Call(client.Why, client.WhyRequest{Digest: layer})
			return err == nil && len(reasons) == 0
		})
	}

	return total, nil
}

// findToPurge returns the images that one argument selects. A pattern also selects the matching tags in the trash. An
// exact name does so only if it doesn't exist, because a deleted tag of that name belongs to another image.
func findToPurge(s *cli.Session, img cli.Image) ([]client.PurgeRequest, error) {
	matches, err := selectImages(s, img)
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

	isPattern := strings.Contains(img.Repo+img.Tag, "*")
	if len(requests) > 0 && !isPattern {
		return requests, nil
	}

	// A pattern such as * also selects the deleted images that have no tag.
	wanted := img
	if pattern.MatchTag("", img.Tag) {
		wanted.Tag = ""
	}

	trash, err := trash.Fetch(s, wanted, cli.NoLimit)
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
