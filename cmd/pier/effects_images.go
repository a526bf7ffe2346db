package main

import (
	"encoding/pem"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
)

// trashEmptying describes `pier trash empty`.
func (o *controlOptions) trashEmptying(cmd *cobra.Command, args []string) (effect, error) {
	repo := optionalArg(args)
	if repo != "" && !pattern.Pattern(repo).IsLiteral() {
		return effect{}, usageError("%q is a pattern; name one repository, or none for the whole registry", repo)
	}

	trash, err := o.trash(cmd, image{repo: repo}, noLimit)
	if err != nil {
		return effect{}, err
	}
	if len(trash) == 0 {
		return effect{summary: "the trash is empty"}, nil
	}

	return effect{
		details:  deletedNames(trash),
		summary:  counted(len(trash), "item") + " in the trash could no longer be restored or pulled by digest",
		question: askToContinue,
	}, nil
}

// deletedNames returns the names under which entries of the trash are listed.
func deletedNames(trash []client.Deleted) []string {
	names := make([]string, len(trash))
	for i, entry := range trash {
		names[i] = deletedImage(entry).String()
	}

	return names
}

// collection describes `pier gc --now`.
func (o *controlOptions) collection(cmd *cobra.Command, args []string) (effect, error) {
	removal, err := o.trashEmptying(cmd, args)
	if err != nil {
		return effect{}, err
	}

	repos, err := o.repositories(cmd, optionalArg(args), true)
	if err != nil {
		return effect{}, err
	}

	var losses []string
	for _, repo := range repos {
		if repo.Reclaimable > 0 {
			losses = append(losses, repo.Name+" would lose "+size(repo.Reclaimable))
		}
	}

	return effect{
		details: append(losses, removal.details...),
		summary: removal.summary + "\n" +
			"untagged images would be removed unless an import has pinned them, even if clients pull them by digest\n" +
			"pushes in progress may have to upload layers again",
		question: askToContinue,
	}, nil
}

// inUseRemoval describes `pier in-use rm`, after which retention can delete the images that the list has protected.
func (o *controlOptions) inUseRemoval(cmd *cobra.Command, args []string) (effect, error) {
	list, err := findListed(cmd, o, client.ListInUse, "list", args[0], func(l client.InUseList) string { return l.Name })
	if err != nil {
		return effect{}, err
	}

	removal := effect{
		details: list.Images,
		summary: fmt.Sprintf("the list %s would no longer protect %s from retention and garbage collection",
			list.Name, counted(len(list.Images), "image")),
	}
	if len(list.Images) > 0 {
		removal.question = "Remove it?"
	}

	return removal, nil
}

// findSigner returns the signer that an argument names. The owner of a single namespace may leave out its prefix.
func (o *controlOptions) findSigner(cmd *cobra.Command, arg string) (client.Signer, error) {
	name, err := o.fullSignerName(cmd, arg)
	if err != nil {
		return client.Signer{}, err
	}

	return findListed(cmd, o, client.ListSigners, "signer", name, func(s client.Signer) string { return s.Name })
}

// fullSignerName returns the name of the signer that the node will change. Owners also see the administrators' signers,
// but a short name always means their own.
func (o *controlOptions) fullSignerName(cmd *cobra.Command, arg string) (string, error) {
	name := signerIn(cmd.Flag("namespace").Value.String(), arg)
	if strings.Contains(name, "/") {
		return name, nil
	}

	// Unlike WhoAmI, this call also exists in version 0.1.0. It lists no namespaces for an administrator.
	access, err := callAPI(cmd, o, client.ListAccess, client.None{})
	if err != nil || len(access.Namespaces) == 0 {
		return name, err
	}

	outermost := pattern.Namespace(access.Namespaces[0])
	for _, other := range access.Namespaces {
		if !outermost.Includes(pattern.Namespace(other)) {
			return "", usageError("you own both %s and %s; choose one with --namespace", outermost, other)
		}
	}

	return signerIn(string(outermost), name), nil
}

func (o *controlOptions) signerRemoval(cmd *cobra.Command, args []string) (effect, error) {
	signer, err := o.findSigner(cmd, args[0])
	if err != nil {
		return effect{}, err
	}
	if len(signer.Policies) > 0 {
		return effect{}, fmt.Errorf("the policy of %s requires the signer %s; change the policy first",
			signer.Policies[0], signer.Name)
	}

	return effect{
		summary:  fmt.Sprintf("the signer %s would be removed with %s", signer.Name, counted(len(signer.Keys), "key")),
		question: askToRemove,
	}, nil
}

// keyReplacement describes `pier signer set`, which can block images if it drops a key that a policy relies on.
func (o *controlOptions) keyReplacement(cmd *cobra.Command, name string, keys []string) (effect, error) {
	signer, err := o.findSigner(cmd, name)
	if err != nil {
		return effect{}, err
	}

	kept := pemContents(keys)
	dropped := slices.DeleteFunc(pemContents(signer.Keys), func(key string) bool { return slices.Contains(kept, key) })

	change := effect{
		summary: fmt.Sprintf("the signer %s would lose %d of %s", name, len(dropped), counted(len(signer.Keys), "key")),
	}
	if len(dropped) > 0 && len(signer.Policies) > 0 {
		change.summary += "\nimages in " + strings.Join(signer.Policies, ", ") +
			" would be blocked unless they are signed with one of the keys that you have named"
		change.question = "Replace the keys?"
	}

	return change, nil
}

// pemContents returns the content of each PEM block in the texts, so that keys compare equal however they are laid out.
func pemContents(texts []string) []string {
	var contents []string

	block, rest := pem.Decode([]byte(strings.Join(texts, "\n")))
	for block != nil {
		contents = append(contents, string(block.Bytes))
		block, rest = pem.Decode(rest)
	}

	return contents
}

func (o *controlOptions) webhookRemoval(cmd *cobra.Command, args []string) (effect, error) {
	hook, err := findListed(cmd, o, client.ListWebhooks, "webhook", args[0],
		func(w client.Webhook) string { return w.Name })
	if err != nil {
		return effect{}, err
	}

	return effect{
		summary: fmt.Sprintf("the webhook %s to %s would be removed with its secret and %s",
			hook.Name, hook.Host, counted(hook.Waiting, "undelivered event")),
		question: askToRemove,
	}, nil
}

// upstreamChange describes `pier upstream set`, which blocks the mirrored repositories that a new allow list excludes.
func (o *controlOptions) upstreamChange(cmd *cobra.Command, request client.UpstreamRequest) (effect, error) {
	blocked, err := request.NewlyExcluded(func(plan client.PlanRequest) (client.UpstreamChange, error) {
		return callAPI(cmd, o, client.PlanUpstream, plan)
	})
	if err != nil || len(blocked) == 0 {
		return effect{}, err
	}

	return effect{
		summary:  "the allow list would block pulls from mirrored repositories such as " + strings.Join(blocked, ", "),
		question: "Block them?",
	}, nil
}

func upstreamRemoval(u client.Upstream) effect {
	return effect{
		summary: fmt.Sprintf("would remove %s, and keep %s in %s; images that aren't stored here could no longer be pulled",
			u.Name, counted(u.Tags, "tag"), counted(u.Repositories, "repository")),
		question: askToRemove,
		preview:  u,
	}
}
