package apply

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"pier/api/client"
	"pier/internal/units"
)

// maxFile bounds the bytes of a file, and so the memory of the parser.
const maxFile = 2 << 20

// File is the configuration of a cluster. A section is nil if the file doesn't have it.
type File struct {
	Replication *client.Replication `json:"replication"`
	Robots      []robot             `json:"robots"`
	Grants      []client.Grant      `json:"grants"`
	Trust       []client.TrustRule  `json:"trust"`
	Providers   []provider          `json:"providers"`
	Policies    []client.Policy     `json:"policies"`
	Upstreams   []upstream          `json:"upstreams"`
	Signers     []client.Signer     `json:"signers"`
	Webhooks    []hook              `json:"webhooks"`
}

// hiddenKeys are the fields of the API's types that no entry has: secrets, and what is only in requests or answers.
var hiddenKeys = []string{"bind_password", "client_secret", "unset", "used", "fingerprints", "policies"}

// fields returns the fields of a struct that a file can have, by their JSON names.
func fields(v reflect.Value) iter.Seq2[string, reflect.Value] {
	return func(yield func(string, reflect.Value) bool) {
		for _, f := range reflect.VisibleFields(v.Type()) {
			key, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			hidden := slices.Contains(hiddenKeys, key) && v.Type() != reflect.TypeFor[File]()
			if key != "" && !hidden && !yield(key, v.FieldByIndex(f.Index)) {
				return
			}
		}
	}
}

// Parse reads a file. It refuses unknown keys and aliases. Its errors repeat no value, since that could be a secret.
func Parse(r io.Reader) (f File, err error) {
	data, err := io.ReadAll(io.LimitReader(r, maxFile+1))
	if err != nil {
		return f, err
	}
	if len(data) > maxFile {
		return f, fmt.Errorf("the file is larger than %s; put its sections into several files", units.FormatSize(maxFile))
	}
	var document yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	switch err := decoder.Decode(&document); {
	case errors.Is(err, io.EOF):
		return f, errors.New("the file is empty; `pier apply --export` prints one to begin with")
	case err != nil && strings.Contains(err.Error(), "unknown anchor"): // the message has the value
		return f, errors.New("aliases aren't supported; put quotes around a value that begins with *")
	case err != nil:
		return f, err
	case !errors.Is(decoder.Decode(&yaml.Node{}), io.EOF):
		return f, errors.New("the file has more than one YAML document; join them")
	}
	err = decode(document.Content[0], reflect.ValueOf(&f).Elem(), "the file")
	return f, err
}

// decode sets v, which has the given key. The decoder of the YAML module knows no JSON names, and quotes wrong values.
func decode(n *yaml.Node, v reflect.Value, key string) error {
	want := func(what string) error { return fmt.Errorf("line %d: %.40s must be %s", n.Line, key, what) }
	if n.Kind == yaml.AliasNode {
		return fmt.Errorf("line %d: aliases aren't supported; write the value out", n.Line)
	}
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return decode(n, v.Elem(), key)
	case reflect.Struct, reflect.Map:
		if n.Kind != yaml.MappingNode {
			return want("keys with values")
		}
		return decodeMapping(n, v)
	case reflect.Slice:
		if n.Kind != yaml.SequenceNode {
			return want("a list, such as [] or [a, b]")
		}
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
		for _, item := range n.Content {
			element := reflect.New(v.Type().Elem()).Elem()
			if err := decode(item, element, "each entry of "+key); err != nil {
				return err
			}
			v.Set(reflect.Append(v, element))
		}
	case reflect.String:
		if n.Kind != yaml.ScalarNode || n.ShortTag() == "!!null" || n.ShortTag() == "!!binary" {
			return want("a text")
		}
		v.SetString(n.Value)
	case reflect.Bool:
		if n.ShortTag() != "!!bool" || n.Decode(v.Addr().Interface()) != nil {
			return want("true or false")
		}
	case reflect.Int64: // a quota
		size, err := units.ParseSize(n.Value)
		if err != nil {
			return want("a size, such as 500GiB")
		}
		v.SetInt(size)
	default:
		if n.ShortTag() != "!!int" || n.Decode(v.Addr().Interface()) != nil || v.Int() < 0 {
			return want("a whole number that isn't negative")
		}
	}
	return nil
}

// decodeMapping sets a struct, or a map of strings.
func decodeMapping(n *yaml.Node, v reflect.Value) error {
	seen := map[string]bool{}
	for pair := range slices.Chunk(n.Content, 2) {
		var key string
		if err := decode(pair[0], reflect.ValueOf(&key).Elem(), "a key"); err != nil {
			return err
		}
		if seen[key] {
			return fmt.Errorf("line %d: the key %.40q is there twice", pair[0].Line, key)
		}
		seen[key] = true
		if v.Kind() == reflect.Map {
			if v.IsNil() {
				v.Set(reflect.MakeMap(v.Type()))
			}
			value := reflect.New(v.Type().Elem()).Elem()
			if err := decode(pair[1], value, key); err != nil {
				return err
			}
			v.SetMapIndex(reflect.ValueOf(key), value)
			continue
		}
		known := maps.Collect(fields(v))
		if !known[key].IsValid() {
			return fmt.Errorf("line %d: unknown key %.40q; want one of %s", pair[0].Line, key,
				strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		}
		if err := decode(pair[1], known[key], key); err != nil {
			return err
		}
	}
	return nil
}

// Write writes the file as YAML, without the keys that aren't set.
func (f File) Write(w io.Writer) error {
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	return errors.Join(encoder.Encode(encode(reflect.ValueOf(f))), encoder.Close())
}

var pemText = regexp.MustCompile(`^-----[ -~\n]*-----\n?$`)

func encode(v reflect.Value) *yaml.Node {
	n := &yaml.Node{}
	switch v = reflect.Indirect(v); v.Kind() {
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
		n.SetString(v.String())
		if strings.Contains(n.Value, "\n") && !pemText.MatchString(n.Value) {
			n.Style = yaml.DoubleQuotedStyle // blocks are for PEM; the encoder can't write every text as one
		}
	default:
		n.Kind, n.Value = yaml.ScalarNode, fmt.Sprint(v)
	}
	return n
}

// members returns the fields of a struct, or the sorted entries of a map.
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

// differences describes the values that differ between two entries, such as "keep_last 10 → 20". It ignores the paths
// of secret files, which a cluster doesn't know.
func differences[T any](was, now T) (out []string) {
	a, b, all := map[string]string{}, map[string]string{}, map[string]string{}
	flatten(reflect.ValueOf(was), "", a)
	flatten(reflect.ValueOf(now), "", b)
	maps.Copy(all, a)
	maps.Copy(all, b)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		switch both := a[key] + b[key]; {
		case a[key] == b[key]:
		case len(both) > 160 || strings.Contains(both, "\n"):
			out = append(out, key+" differs")
		case both == "true":
			out = append(out, key+" "+cmp.Or(a[key], "false")+" → "+cmp.Or(b[key], "false"))
		default:
			out = append(out, key+" "+cmp.Or(a[key], "none")+" → "+cmp.Or(b[key], "none"))
		}
	}
	return out
}

// flatten adds the values that are set to out, with keys such as ldap.base.
func flatten(v reflect.Value, path string, out map[string]string) {
	switch v = reflect.Indirect(v); {
	case !v.IsValid() || v.IsZero() || v.Kind() == reflect.Slice && v.Len() == 0 || v.Type() == reflect.TypeFor[secret]():
	case v.Kind() == reflect.Struct || v.Kind() == reflect.Map:
		for key, value := range members(v) {
			flatten(value, strings.TrimPrefix(path+"."+key, "."), out)
		}
	case v.Kind() == reflect.Slice && !strings.Contains(fmt.Sprint(v), "\n"):
		out[path] = fmt.Sprintf("%q", v)
	default:
		out[path] = fmt.Sprint(v)
	}
}
