package harbor

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"pier/images/remote"
	"pier/images/transfer"
	"pier/internal/display"
	"pier/internal/pattern"
	"pier/internal/shell"
)

// replicationRule copies images between Harbor and another registry. Harbor itself has the ID 0.
type replicationRule struct {
	ID          int
	Name        string
	Enabled     bool
	Destination registry `json:"dest_registry"`
	// Namespace, unless it is empty, replaces the first Flattening segments of each name, or all but the last one if
	// Flattening is negative.
	Namespace  string `json:"dest_namespace"`
	Flattening int    `json:"dest_namespace_replace_count"`
	Filters    []struct {
		Type, Decoration string
		Value            any
	}
	Trigger struct {
		Type     string
		Settings struct{ Cron string } `json:"trigger_settings"`
	}
	Override bool
	// Older versions of Harbor call ReplicateDeletion just Deletion.
	Deletion          bool
	ReplicateDeletion bool `json:"replicate_deletion"`
	Speed             int
}

// Export is a command that does the work of a replication rule, or a part of that work.
type Export struct {
	Rule string `json:"rule"`
	// Command is a line for a shell in the translation's directory.
	Command string `json:"command"`
}

// addReplication turns a rule that pushes into `pier export` commands. They never select more than the rule does.
func (t *translation) addReplication(r replicationRule) {
	file := &t.global

	switch {
	case r.Destination.ID == 0:
		omit(file, "the replication rule %q, because Pier's mirrors select and name images differently", r.Name)
		return
	case !r.Enabled:
		omit(file, "the replication rule %q, because it is disabled", r.Name)
		return
	}

	commands, err := t.exportCommands(r)
	if err != nil {
		omit(file, "the replication rule %q, because %v", r.Name, err)
		return
	}

	credentials := t.exportCredentials(r)
	for _, words := range commands {
		words = slices.Concat([]string{"pier", "export"}, words, credentials)
		if r.Trigger.Type == "event_based" {
			words = append(words, "--follow")
		}
		t.Exports = append(t.Exports, Export{Rule: r.Name, Command: shell.Join(words...)})
	}
	t.noteDifferences(r)
}

// exportCommands returns the destination, the patterns and the names for each command.
func (t *translation) exportCommands(r replicationRule) ([][]string, error) {
	url := strings.TrimSuffix(r.Destination.URL, "/")
	if r.Destination.Type == "docker-hub" {
		url = "https://" + remote.DockerHub // Harbor has the address of the website.
	}
	if !remote.IsOrigin(url) {
		return nil, errors.New("its registry's URL is more than a scheme and a host")
	}

	patterns, err := t.exportPatterns(r)
	if err != nil {
		return nil, err
	}
	if r.Namespace == "" {
		return [][]string{append([]string{url}, patterns...)}, nil
	}

	// --as replaces the beginning of a name only if the command has a single pattern.
	var commands [][]string
	for _, text := range patterns {
		prefix, err := t.exportPrefix(r, text)
		if err != nil {
			return nil, err
		}
		commands = append(commands, []string{url, text, "--as", prefix})
	}
	return commands, nil
}

// exportPatterns returns patterns that each begin with the name of a project, so that none of them covers Pier's other
// repositories.
func (t *translation) exportPatterns(r replicationRule) ([]string, error) {
	globs := map[string]string{}
	for _, filter := range r.Filters {
		text, isText := filter.Value.(string)
		if filter.Type == "resource" {
			continue
		}
		if !isText || filter.Decoration == "excludes" || (filter.Type != "name" && filter.Type != "tag") {
			return nil, errors.New("`pier export` can neither exclude tags nor select labels")
		}
		globs[filter.Type] = text
	}

	var filters rule
	filters.Scope.Repository = []selector{{Kind: "doublestar", Pattern: globs["name"]}}
	filters.Tags = []selector{{Kind: "doublestar", Pattern: globs["tag"]}}

	var patterns []string
	for _, repos := range t.withinProjects(filters.repositories().patterns) {
		for _, tags := range filters.tags().patterns {
			patterns = append(patterns, strings.TrimSuffix(repos+":"+tags, ":*"))
		}
	}

	if len(patterns) == 0 {
		return nil, errors.New("its filters match no project, or have no equivalent in Pier")
	}
	return patterns, nil
}

// withinProjects replaces the first segment of each pattern with the projects that it matches.
func (t *translation) withinProjects(patterns []string) []string {
	var narrowed []string

	for _, text := range patterns {
		first, rest, hasRest := strings.Cut(text, "/")
		if first == pattern.All {
			rest = text
		} else if !hasRest {
			continue // The name of each repository has at least two segments.
		}

		for _, p := range t.projects {
			if pattern.Pattern(first).Match(p.Name) {
				narrowed = append(narrowed, p.Name+"/"+rest)
			}
		}
	}
	return sortedSet(narrowed)
}

// exportPrefix returns the value of --as that gives the repositories of a pattern the names that Harbor gives them.
func (t *translation) exportPrefix(r replicationRule, text string) (string, error) {
	repos, _, _ := strings.Cut(text, ":")
	segments := strings.Split(repos, "/")

	// --as replaces the segments before the first wildcard.
	literal := slices.IndexFunc(segments, func(segment string) bool { return strings.Contains(segment, "*") })
	if literal < 0 {
		literal = len(segments)
	}

	dropped := r.Flattening
	if dropped < 0 {
		dropped = min(literal, len(segments)-1)
	}
	if dropped > literal || dropped == len(segments) {
		return "", errors.New("`pier export` can't flatten names in that way")
	}

	mayBeNested := literal < len(segments)-1 || strings.Contains(repos, pattern.All)
	if r.Flattening < 0 && mayBeNested {
		omit(&t.global, "the flattening of nested repositories by the replication rule %q, because `pier export` keeps "+
			"the segments after a wildcard", r.Name)
	}

	prefix := path.Join(r.Namespace, path.Join(segments[dropped:literal]...))
	if err := (transfer.Selection{As: prefix}).Check(); err != nil {
		return "", errors.New("its namespace is invalid")
	}
	return prefix, nil
}

func (t *translation) exportCredentials(r replicationRule) []string {
	user := r.Destination.Credential.User

	switch {
	case user == "":
		return nil
	case r.Destination.Type == "aws-ecr":
		omit(&t.global, "the access key of the replication rule %q, because Pier uses --credential-helper for ECR", r.Name)
		return nil
	case strings.ContainsFunc(user, display.IsUnsafe):
		omit(&t.global, "the user of the replication rule %q, because its name has control characters", r.Name)
		return nil
	}

	file := t.needSecret(fmt.Sprintf("registry-%d.password", r.Destination.ID), user)
	return []string{"--user", user, "--password-file", string(file)}
}

// noteDifferences lists the settings of a rule that its commands don't follow.
func (t *translation) noteDifferences(r replicationRule) {
	note := func(applies bool, format string, args ...any) {
		if applies {
			omit(&t.global, format, append([]any{r.Name}, args...)...)
		}
	}

	note(!r.Override, "the protection of existing tags by the replication rule %q, because `pier export` overwrites "+
		"tags that differ; list them with --dry-run first")
	note(r.Deletion || r.ReplicateDeletion,
		"the deletions of the replication rule %q, because `pier export` never deletes")
	note(r.Speed > 0, "the bandwidth limit of the replication rule %q, because `pier export` has none")
	note(r.Trigger.Type == "scheduled", "the schedule of the replication rule %q, which is %q; run its command from a "+
		"timer, or add --follow", r.Trigger.Settings.Cron)
	note(r.Destination.Insecure && strings.HasPrefix(r.Destination.URL, "https:"),
		"the unchecked certificate for the replication rule %q, because Pier always checks; add --ca if necessary")

	for _, filter := range r.Filters {
		note(filter.Type == "resource" && filter.Value == "image",
			"the restriction of the replication rule %q to images, because `pier export` also copies other artifacts")
	}
}
