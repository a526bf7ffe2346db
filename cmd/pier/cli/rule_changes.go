package cli

import (
	"fmt"
	"io"

	"pier/api/client"
)

// PrintEnded prints the rules that no longer apply after a change.
func PrintEnded(w io.Writer, ended []client.Rule) {
	for _, r := range ended {
		fmt.Fprintf(w, "no longer applies: %s (from %s)\n", r, r.Source())
	}
}

// PrintRenamed prints a line, followed by the policy rules that stop or start applying because of a repository's new
// name.
func PrintRenamed(w io.Writer, line string, change client.RuleChange) {
	fmt.Fprintln(w, line)
	PrintEnded(w, change.Ended)
	for _, r := range change.Began {
		fmt.Fprintf(w, "now applies: %s (from %s)\n", r, r.Source())
	}
	if change.UntaggedLimit != "" {
		fmt.Fprintf(w, "untagged images are now removed after %s\n", change.UntaggedLimit)
	}
}

// ExplainUntagged calls client.ExplainUntagged, in the form that RepositoryRequest.PreviewUntaggedLimit takes.
func (s *Session) ExplainUntagged(request client.AppliedPoliciesRequest) (client.UntaggedRule, error) {
	return s.Call(client.ExplainUntagged, request)
}

// DescribeUntaggedLimit warns that a repository's new name has the given client.RuleChange.UntaggedLimit.
func DescribeUntaggedLimit(newName, limit string) string {
	return fmt.Sprintf("%s keeps untagged images for only %s, so older ones would be removed for good", newName, limit)
}
