package apply

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"pier/api/client"
	"pier/internal/cafile"
	"pier/internal/display"
	"pier/internal/textfile"
	"pier/internal/units"
	"pier/internal/yamldoc"
)

// File is the desired configuration of a cluster. A section that the YAML omits is nil, and Plan leaves that part of
// the cluster alone. An empty section, in contrast, means that there should be no such entries.
type File struct {
	// Namespace is the namespace to which all entries belong. It is empty in the administrators' file.
	Namespace string `json:"namespace"`

	Replication *client.Replication `json:"replication"`
	Limits      *client.OwnerLimits `json:"limits"`
	Robots      []Robot             `json:"robots"`
	Groups      []group             `json:"groups"`
	Grants      []client.Grant      `json:"grants"`
	Trust       []client.TrustRule  `json:"trust"`
	Providers   []provider          `json:"providers"`
	Policies    []client.Policy     `json:"policies"`
	Upstreams   []Upstream          `json:"upstreams"`
	Signers     []client.Signer     `json:"signers"`
	Webhooks    []Webhook           `json:"webhooks"`

	Allowlist    []client.AllowlistEntry `json:"allowlist"`
	Repositories []Repository            `json:"repositories"`

	// Omitted describes the entries that Export has left out, because they belong in the files of other namespaces.
	Omitted []string
}

// hiddenKeys lists the fields of the admin API's types that aren't allowed in a file's entries. These fields either
// hold secrets, or make sense only in a request or a response. Only the whole file can have a namespace.
var hiddenKeys = []string{
	"bind_password", "client_secret", "unset", "used", "mirrored", "usage_hidden", "fingerprints", "policies",
	"namespace", "by", "expired",
}

// fields iterates over those fields of a struct that may appear in a file, keyed by their JSON names.
func fields(v reflect.Value) iter.Seq2[string, reflect.Value] {
	// Nothing is hidden at the top level, where "policies" is the name of a section.
	isEntry := v.Type() != reflect.TypeFor[File]()

	return func(yield func(string, reflect.Value) bool) {
		for _, field := range reflect.VisibleFields(v.Type()) {
			key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			hidden := isEntry && slices.Contains(hiddenKeys, key)
			if key == "" || key == "-" || hidden {
				continue
			}

			if !yield(key, v.FieldByIndex(field.Index)) {
				return
			}
		}
	}
}

// Parse reads a file that consists of one YAML document. Besides the errors of yamldoc.Parse, it fails on unknown or
// duplicate keys, and on values of the wrong type. Its errors name the file, and never quote a value, because the value
// could be a misplaced secret.
func Parse(text textfile.File) (File, error) {
	root, err := yamldoc.Parse(text)
	if err != nil {
		return File{}, err
	}
	if root == nil {
		return File{}, fmt.Errorf("%s is empty; `pier apply --export` prints a file that you can start from", text.Name)
	}

	var file File
	if err := decode(root, reflect.ValueOf(&file).Elem(), "the file"); err != nil {
		return File{}, fmt.Errorf("%s, %w", text.Name, err)
	}
	return file, nil
}

// decode stores the YAML node n in v. key names the value in error messages. The YAML library's own decoder isn't
// suitable, because it ignores JSON tags and quotes invalid values in its errors.
func decode(n *yaml.Node, v reflect.Value, key string) error {
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return decode(n, v.Elem(), key)

	case reflect.Struct, reflect.Map:
		if n.Kind != yaml.MappingNode {
			return wrongType(n, key, "a mapping of keys to values")
		}
		return decodeMapping(n, v)

	case reflect.Slice:
		if n.Kind != yaml.SequenceNode {
			return wrongType(n, key, "a list, such as [] or [a, b]")
		}
		return decodeSequence(n, v, key)

	default:
		return decodeScalar(n, v, key)
	}
}

func wrongType(n *yaml.Node, key, expected string) error {
	return fmt.Errorf("line %d: %.40s must be %s", n.Line, key, expected)
}

// decodeSequence stores a YAML sequence in the slice v. An empty sequence yields an empty slice, not nil.
func decodeSequence(n *yaml.Node, v reflect.Value, key string) error {
	v.Set(reflect.MakeSlice(v.Type(), 0, 0))

	for _, item := range n.Content {
		element := reflect.New(v.Type().Elem()).Elem()
		if err := decode(item, element, "each entry of "+key); err != nil {
			return err
		}
		v.Set(reflect.Append(v, element))
	}

	return nil
}

// decodeScalar stores a YAML scalar in v, which is a string, a boolean or an integer.
func decodeScalar(n *yaml.Node, v reflect.Value, key string) error {
	switch v.Kind() {
	case reflect.String:
		if n.Kind != yaml.ScalarNode || n.ShortTag() == "!!null" || n.ShortTag() == "!!binary" {
			return wrongType(n, key, "a string")
		}
		v.SetString(n.Value)

		// The nodes store a CA in this form, so any other would differ at every run.
		if key == "ca" {
			v.SetString(cafile.Standardize(n.Value))
		}

	case reflect.Bool:
		if n.ShortTag() != "!!bool" || n.Decode(v.Addr().Interface()) != nil {
			return wrongType(n, key, "true or false")
		}

	case reflect.Int64:
		// The only int64 in a file is a quota, which is written as a size with a unit.
		size, err := units.ParseSizeLimit(n.Value)
		if err != nil {
			return fmt.Errorf("line %d: %.40s: %w", n.Line, key, err)
		}
		v.SetInt(size)

	default:
		// The library would read 010 as an octal number.
		number, err := strconv.Atoi(n.Value)
		if err != nil || number < 0 || n.ShortTag() == "!!str" {
			return wrongType(n, key, "a whole number that isn't negative")
		}
		v.SetInt(int64(number))
	}

	return nil
}

// decodeMapping stores a YAML mapping in v, which is a struct or a map with string keys.
func decodeMapping(n *yaml.Node, v reflect.Value) error {
	seen := map[string]bool{}

	for pair := range slices.Chunk(n.Content, 2) {
		keyNode, valueNode := pair[0], pair[1]

		var key string
		if err := decode(keyNode, reflect.ValueOf(&key).Elem(), "a key"); err != nil {
			return err
		}

		// Field names may have hyphens, as flags do. The keys of a map are data, and stay as they are.
		decodeEntry := decodeMapEntry
		if v.Kind() == reflect.Struct {
			key = strings.ReplaceAll(key, "-", "_")
			decodeEntry = decodeField
		}

		if seen[key] {
			return fmt.Errorf("line %d: the key %.40q appears twice", keyNode.Line, key)
		}
		seen[key] = true

		if err := decodeEntry(valueNode, v, key, keyNode.Line); err != nil {
			return err
		}
	}

	return nil
}

// keyAliases maps the second name of a key to the name of its field.
var keyAliases = map[string]string{"permission": "right"}

// decodeField stores n in the field of the struct v that the key on the given line names.
func decodeField(n *yaml.Node, v reflect.Value, key string, line int) error {
	name := cmp.Or(keyAliases[key], key)

	known := maps.Collect(fields(v))
	field, ok := known[name]
	if !ok {
		names := strings.Join(slices.Sorted(maps.Keys(known)), ", ")
		return fmt.Errorf("line %d: unknown key %.40q; want one of %s", line, key, names)
	}

	value := reflect.New(field.Type()).Elem()
	if err := decode(n, value, key); err != nil {
		return err
	}
	if err := checkNotEmpty(v.Type(), name, value, line); err != nil {
		return err
	}

	// The field has a value already if the entry has both names of a key.
	if !field.IsZero() && !field.Equal(value) {
		return fmt.Errorf("line %d: the two names of the key %q have different values; keep one", line, name)
	}

	if policy, isPolicy := v.Addr().Interface().(*client.Policy); isPolicy && isEmpty(value) {
		if rule := strings.ReplaceAll(name, "_", "-"); slices.Contains(client.ExceptionRules, rule) {
			policy.SwitchedOff = append(policy.SwitchedOff, rule)
		}
	}

	field.Set(value)
	return nil
}

// neverEmpty lists the keys of each type that must have a value if they are present. Pier would take an empty value for
// an omitted key, which means something else: `require_groups: []` would admit everyone, and `quota: 0` any size.
var neverEmpty = map[reflect.Type][]string{
	reflect.TypeFor[File]():                    {"namespace"},
	reflect.TypeFor[client.OwnerLimits]():      {"robot_lifetime"},
	reflect.TypeFor[Robot]():                   {"expires", "secret_file"},
	reflect.TypeFor[provider]():                {"require_groups"},
	reflect.TypeFor[client.Policy]():           append(keysOfRules(client.RuleNames), "retention"),
	reflect.TypeFor[client.RetentionRule]():    keysOfRules(client.KeepNames),
	reflect.TypeFor[client.UpstreamSettings](): {"as", "allow", "tags", "platform"},
	reflect.TypeFor[Webhook]():                 {"secret_file", "repositories", "tags", "types"},
}

// keysOfRules returns the keys of policy rules. It leaves out the exceptions, which an empty value switches off.
func keysOfRules(rules []string) (keys []string) {
	for _, rule := range rules {
		if !slices.Contains(client.ExceptionRules, rule) {
			keys = append(keys, strings.ReplaceAll(rule, "-", "_"))
		}
	}
	return keys
}

// checkNotEmpty returns an error if a key that neverEmpty lists for an entry's type is zero, blank or an empty list.
func checkNotEmpty(entry reflect.Type, key string, value reflect.Value, line int) error {
	if isEmpty(value) && slices.Contains(neverEmpty[entry], key) {
		return fmt.Errorf("line %d: %s can't be empty or zero; give it a value, or leave the key out", line, key)
	}
	return nil
}

func isEmpty(value reflect.Value) bool {
	switch value.Kind() {
	case reflect.Slice:
		return value.Len() == 0
	case reflect.String:
		return strings.Trim(value.String(), ", ") == ""
	default:
		return value.IsZero()
	}
}

// listSettings names the settings of an upstream whose text is a list.
var listSettings = []string{"allow", "ahead", "tags", "platform"}

// decodeMapEntry stores n in the map m under the key on the given line. It allocates the map if it is nil.
func decodeMapEntry(n *yaml.Node, m reflect.Value, key string, line int) error {
	if m.IsNil() {
		m.Set(reflect.MakeMap(m.Type()))
	}

	isListSetting := m.Type() == reflect.TypeFor[client.UpstreamSettings]() && slices.Contains(listSettings, key)
	value := reflect.New(m.Type().Elem()).Elem()

	if isListSetting && n.Kind == yaml.SequenceNode {
		var entries []string
		if err := decodeSequence(n, reflect.ValueOf(&entries).Elem(), key); err != nil {
			return err
		}
		value.SetString(strings.Join(entries, " "))
	} else if err := decode(n, value, key); err != nil {
		return err
	}

	if err := checkNotEmpty(m.Type(), key, value, line); err != nil {
		return err
	}

	m.SetMapIndex(reflect.ValueOf(key), value)
	return nil
}

// Write writes the file as YAML that Parse accepts, and omits the keys that aren't set. Comments at the top say what an
// export doesn't include. Write returns an error if writing to w fails.
func (f File) Write(w io.Writer) error {
	always := "user accounts, and the values of credentials"
	if f.Namespace != "" {
		always = "whatever is managed from outside the namespace, and the values of credentials"
	}

	for _, text := range slices.Concat([]string{always}, f.Omitted) {
		if _, err := fmt.Fprintf(w, "# Not included: %s.\n", text); err != nil {
			return err
		}
	}

	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)

	err := encoder.Encode(encode(reflect.ValueOf(f)))
	return errors.Join(err, encoder.Close())
}

// pemText matches PEM-encoded keys and certificates.
var pemText = regexp.MustCompile(`^-----[ -~\n]*-----\n?$`)

// encode converts a value to a YAML node. It is the inverse of decode.
func encode(v reflect.Value) *yaml.Node {
	v = reflect.Indirect(v)
	n := &yaml.Node{}

	switch v.Kind() {
	case reflect.Struct, reflect.Map:
		n.Kind = yaml.MappingNode
		for key, value := range members(v) {
			if !value.IsZero() {
				n.Content = append(n.Content, encode(reflect.ValueOf(key)), encode(value))
			}
		}

	case reflect.Slice:
		n.Kind = yaml.SequenceNode
		for _, element := range v.Seq2() {
			n.Content = append(n.Content, encode(element))
		}

	case reflect.String:
		// The YAML library can't write every multi-line string correctly as a block scalar, so only PEM gets that style.
		// Only double quotes allow the escapes in which the command prints unsafe characters.
		n.SetString(v.String())
		if strings.ContainsFunc(n.Value, display.IsUnsafe) && !pemText.MatchString(n.Value) {
			n.Style = yaml.DoubleQuotedStyle
		}

	default:
		n.Kind = yaml.ScalarNode
		n.Value = formatValue(v)
	}

	return n
}

// formatValue returns the text for a value. As in decodeScalar, an int64 is a size.
func formatValue(v reflect.Value) string {
	if v.Kind() == reflect.Int64 {
		return units.FormatExactSize(v.Int())
	}

	return fmt.Sprint(v)
}

// members iterates over the fields of a struct, or over the entries of a map in the order of their keys.
func members(v reflect.Value) iter.Seq2[string, reflect.Value] {
	if v.Kind() == reflect.Struct {
		return fields(v)
	}

	return func(yield func(string, reflect.Value) bool) {
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })

		for _, key := range keys {
			if !yield(key.String(), v.MapIndex(key)) {
				return
			}
		}
	}
}

// maxShownDifference limits the combined length of an old and a new value, in bytes. For longer values,
// describeDifference says only that they differ.
const maxShownDifference = 160

// differences describes each value that differs between two entries, such as "keep_last 10 → 20". It ignores the paths
// of secret files, which the cluster doesn't store.
func differences[T any](before, after T) []string {
	oldValues := map[string]string{}
	newValues := map[string]string{}
	flatten(reflect.ValueOf(before), "", oldValues)
	flatten(reflect.ValueOf(after), "", newValues)

	both := maps.Clone(oldValues)
	maps.Copy(both, newValues)

	var details []string
	for _, key := range slices.Sorted(maps.Keys(both)) {
		if oldValues[key] != newValues[key] {
			details = append(details, describeDifference(key, oldValues[key], newValues[key]))
		}
	}

	return details
}

// describeDifference formats the change of one value. An empty string stands for a value that isn't set.
func describeDifference(key, before, after string) string {
	both := before + after
	if len(both) > maxShownDifference || strings.Contains(both, "\n") {
		return key + " differs"
	}

	// If one side is "true" and the other isn't set, the value is a boolean.
	unset := "none"
	if both == "true" {
		unset = "false"
	}

	return key + " " + cmp.Or(before, unset) + " → " + cmp.Or(after, unset)
}

// flatten adds the values within v to out as text, under dotted keys such as "ldap.base". It skips empty values and the
// paths of secret files.
func flatten(v reflect.Value, path string, out map[string]string) {
	v = reflect.Indirect(v)
	if !v.IsValid() || v.IsZero() || v.Type() == reflect.TypeFor[SecretFile]() {
		return
	}

	isList := v.Kind() == reflect.Slice
	if isList && v.Len() == 0 {
		return
	}

	switch {
	case v.Kind() == reflect.Struct || v.Kind() == reflect.Map:
		for key, value := range members(v) {
			flatten(value, strings.TrimPrefix(path+"."+key, "."), out)
		}
	case isList && !strings.Contains(fmt.Sprint(v), "\n"):
		out[path] = fmt.Sprintf("%q", v)
	default:
		out[path] = formatValue(v)
	}
}
