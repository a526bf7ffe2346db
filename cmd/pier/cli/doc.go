// Package cli has what the commands of pier share: the choice of a node, API calls, output, prompts, shell completion,
// and the conventions in docs/reference/conventions.md.
//
// Start with [Session], which a group of commands creates and passes to its functions. [Call] makes an API call on the
// session's node, [Session.AsksAbout] has an [Effect] confirmed, and [Finalize] applies the conventions. The file
// commands/storage/du.go is a short example.
//
// A command that needs a specific exit code returns an [ExitError].
package cli
