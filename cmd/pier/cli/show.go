package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"pier/internal/units"
)

// entryKey says how the show command finds entries in the JSON output of a noun's ls command.
type entryKey struct {
	// field is the field that identifies an entry, and example is a value of that field for the help.
	field   string
	example string
	// sizes lists the fields that hold a number of bytes, which the text output shows with a unit.
	sizes []string
	// hasNamespaces is true if a namespace and the administrators can each have an entry with the same key.
	hasNamespaces bool
}

// EntryKeys has the keys of the nouns whose entries aren't identified by a name, or contain sizes.
var EntryKeys = map[string]entryKey{
	"pier policy": {
		field: "pattern", example: "'team/**'", sizes: []string{"quota", "used"}, hasNamespaces: true,
	},
}

// ListOnlyNouns have no show command, because their ls command shows all that there is to an entry.
var ListOnlyNouns = []string{
	"pier access", "pier auth token", "pier cluster invite", "pier namespace", "pier scan allowlist",
}

// addShow derives a show command from a noun's ls command, unless the noun has its own. If ls already selects entries
// with an argument, show is only an alias.
func addShow(noun *cobra.Command) {
	list := Subcommand(noun, "ls")
	if list == nil || slices.Contains(ListOnlyNouns, noun.CommandPath()) || Subcommand(noun, "show") != nil {
		return
	}

	if placeholder(list, 0) != "" {
		addAliases(list, "show")
		return
	}

	key, ok := EntryKeys[noun.CommandPath()]
	if !ok {
		key = entryKey{field: "name", example: "NAME"}
	}

	show := &cobra.Command{
		Use:               "show " + strings.ToUpper(key.field),
		Short:             "Show all fields of one " + noun.Name() + " entry",
		Example:           "  " + noun.CommandPath() + " show " + key.example,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: list.ValidArgsFunction,
		RunE: func(cmd *cobra.Command, args []string) error {
			return showEntries(cmd, list, key, args[0])
		},
	}
	show.Flags().AddFlagSet(list.Flags())
	if key.hasNamespaces {
		show.Flags().String("namespace", "", "show only the entry of this namespace, or with '' that of the administrators")
		AllowEmpty(show.Flags(), "namespace")
	}

	noun.AddCommand(show)
}

// IsListCalledAsShow reports whether an ls command runs under its alias show, or under an alias of that verb. Its JSON
// must then be one object, which Print takes care of.
func (o *Output) IsListCalledAsShow() bool {
	return o.Cmd.Name() == "ls" && StandardVerb(o.Cmd.CalledAs()) == "show"
}

// wantOneEntry returns an error unless the JSON output of a show command would be exactly one object.
func wantOneEntry(list *cobra.Command, count int) error {
	if count == 1 {
		return nil
	}

	const format = "show -o json prints one entry, but %d match; `%s -o json` lists them"
	if count == 0 {
		return NoSuchName(format, count, list.CommandPath())
	}
	return fmt.Errorf(format, count, list.CommandPath())
}

// showEntries prints all fields of the entries that have the wanted key. There can be several, such as the policies
// of different owners for one pattern, but only as text.
func showEntries(cmd, list *cobra.Command, key entryKey, wanted string) error {
	out := Output{Cmd: cmd, Format: cmd.Flag("output").Value.String()}

	listed, err := captureJSON(cmd, list.RunE)
	if err != nil {
		return err
	}

	entries, err := key.find(listed, wanted)
	if err != nil {
		return fmt.Errorf("read the output of `%s`: %w", list.CommandPath(), err)
	}

	if flag := cmd.Flag("namespace"); flag != nil && flag.Changed {
		entries = withValue(entries, "namespace", flag.Value.String())
	}
	if len(entries) == 0 {
		return NoSuchName("there is no entry with the %s %q; `%s` lists them", key.field, wanted, list.CommandPath())
	}

	if out.Format == "json" {
		if err := wantOneEntry(list, len(entries)); err != nil {
			return err
		}
	}

	var texts []string
	for _, entry := range entries {
		text, err := formatFields(entry, key.sizes)
		if err != nil {
			return err
		}
		texts = append(texts, text)
	}

	return out.Print(entries[0], func(w io.Writer) { fmt.Fprint(w, strings.Join(texts, "\n")) })
}

// captureJSON switches cmd to JSON output, and returns what runList prints.
func captureJSON(cmd *cobra.Command, runList RunFunc) ([]byte, error) {
	if err := cmd.Flags().Set("output", "json"); err != nil {
		return nil, err
	}

	stdout := cmd.OutOrStdout()
	defer cmd.SetOut(stdout)

	var captured bytes.Buffer
	cmd.SetOut(&captured)

	err := runList(cmd, nil)
	return captured.Bytes(), err
}

// find returns the entries of a JSON list that have the wanted key.
func (k entryKey) find(listed []byte, wanted string) ([]json.RawMessage, error) {
	var entries []json.RawMessage
	if err := json.Unmarshal(listed, &entries); err != nil {
		return nil, err
	}

	return withValue(entries, k.field, wanted), nil
}

// withValue keeps the entries in which a field has the wanted text. A missing field counts as empty.
func withValue(entries []json.RawMessage, field, wanted string) []json.RawMessage {
	return slices.DeleteFunc(entries, func(entry json.RawMessage) bool {
		var fields map[string]any
		err := json.Unmarshal(entry, &fields)
		text, _ := fields[field].(string)
		return err != nil || text != wanted
	})
}

// formatFields formats a JSON object as YAML, with one field on each line and in the original order.
func formatFields(entry json.RawMessage, sizes []string) (string, error) {
	var document yaml.Node
	if err := yaml.Unmarshal(entry, &document); err != nil {
		return "", err
	}
	useBlockStyle(&document)

	for field := range slices.Chunk(document.Content[0].Content, 2) {
		name, value := field[0], field[1]

		var size int64
		if slices.Contains(sizes, name.Value) && value.Decode(&size) == nil {
			value.SetString(units.FormatSize(size))
		}
	}

	text, err := yaml.Marshal(&document)
	return string(text), err
}

// useBlockStyle removes the braces and quotes that a YAML node has kept from its JSON source.
func useBlockStyle(node *yaml.Node) {
	node.Style = 0
	for _, child := range node.Content {
		useBlockStyle(child)
	}
}
