package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// FileFlag is the flag for the configuration file.
const FileFlag = "config"

// AddFlags adds a flag for each setting.
func AddFlags(flags *pflag.FlagSet) {
	defaults := Default()
	flags.String(FileFlag, "", "YAML file with settings")
	for _, s := range defaults.Settings() {
		f := flags.VarPF(&flagValue{text: s.String(), kind: s.Type()}, s.Name, "", s.Help)
		if s.Type() == "bool" {
			f.NoOptDefVal = "true"
		}
	}
}

// flagValue stores the unparsed text of a flag. Load parses it, so that it can report all invalid settings together.
type flagValue struct {
	text, kind string
	set        bool
}

func (f *flagValue) String() string { return f.text }
func (f *flagValue) Type() string   { return f.kind }
func (f *flagValue) Set(text string) error {
	if f.set && f.kind == "strings" {
		text = f.text + "," + text
	}
	f.text, f.set = text, true
	return nil
}

// Load returns the settings. Flags override variables, variables override the file, and the file overrides the
// defaults. The error lists all problems, each under the name that the user wrote.
func Load(flags *pflag.FlagSet, environment []string) (Config, error) {
	l := &loader{cfg: Default(), source: make(map[string]string), invalid: make(map[string]bool)}
	env := make(map[string]string)
	for _, e := range environment {
		if name, value, ok := strings.Cut(e, "="); ok && strings.HasPrefix(name, "PIER_") {
			env[name] = value
		}
	}
	path := env["PIER_CONFIG"]
	if f := flags.Lookup(FileFlag); f != nil && f.Changed {
		path = f.Value.String()
	}
	if path != "" {
		l.cfg.file = path
		l.file(path)
	}
	known := []string{"PIER_CONFIG", "PIER_SERVER", "PIER_TOKEN"}
	for _, s := range l.cfg.Settings() {
		known = append(known, s.variable())
		key, inFile := l.source[s.Name], s.String()
		if v, ok := env[s.variable()]; ok {
			l.set(s, s.variable(), v)
		}
		if f := flags.Lookup(s.Name); f != nil && f.Changed {
			l.set(s, s.Flag(), f.Value.String())
		}
		if key != "" && s.String() != inFile {
			l.cfg.Overrides = append(l.cfg.Overrides, Override{key, inFile, l.source[s.Name], s.String()})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		foreign := strings.HasPrefix(name, "PIER_TEST_") || serviceLink.MatchString(name+"="+env[name])
		if !slices.Contains(known, name) && !foreign {
			l.report(name, unknownSetting(name, known))
		}
	}
	for _, p := range l.cfg.problems() {
		if !l.invalid[p.setting] {
			l.report(cmp.Or(l.source[p.setting], p.setting), p.err)
		}
	}
	return l.cfg, errors.Join(l.errs...)
}

// FromEnvironment returns the settings of variables and of the file that PIER_CONFIG names, for commands that need only
// a node's directories. It leaves invalid settings out: `pier serve` reports them.
func FromEnvironment(environment []string) Config {
	cfg, _ := Load(new(pflag.FlagSet), environment)
	cfg.DataDir = cmp.Or(cfg.DataDir, Default().DataDir)
	return cfg
}

// ServiceFile has the settings of the systemd unit.
const ServiceFile = "/etc/pier/pier.yaml"

// ServiceDataDir returns the data directory that a file of settings names. It returns "" if the file names none, or if
// the environment has PIER_DATA_DIR or PIER_CONFIG, even empty.
func ServiceDataDir(file string, environment []string) string {
	if slices.ContainsFunc(environment, func(e string) bool {
		return strings.HasPrefix(e, "PIER_DATA_DIR=") || strings.HasPrefix(e, "PIER_CONFIG=")
	}) {
		return ""
	}
	if dir := FromEnvironment([]string{"PIER_CONFIG=" + file}).DataDir; filepath.IsAbs(dir) {
		return dir
	}
	return ""
}

// serviceLink matches variables that Kubernetes sets for services called pier or pier-something, as NAME=VALUE. It
// doesn't match PIER_PORT=5000, which a user may take for a setting.
var serviceLink = regexp.MustCompile(`^PIER_(\w+_)?(SERVICE_(HOST|PORT)[_=]|PORT_\d|PORT=\w+://)`)

func unknownSetting(name string, known []string) error {
	return errors.New("unknown setting" + DidYouMean(name, known))
}

// loader collects settings and their problems.
type loader struct {
	cfg     Config
	source  map[string]string // for each setting, the flag, variable or key that set it
	invalid map[string]bool   // settings whose value couldn't be parsed
	errs    []error
}

func (l *loader) report(name string, err error) {
	l.errs = append(l.errs, fmt.Errorf("%s: %w", name, err))
}

func (l *loader) set(s Setting, name, value string) {
	err := s.Set(value)
	l.source[s.Name], l.invalid[s.Name] = name, err != nil
	if err != nil {
		l.report(name, err)
	}
}

func (l *loader) file(path string) {
	data, err := os.ReadFile(path)
	if err != nil {
		l.report("read the configuration", err)
		return
	}
	var values map[string]yaml.Node
	documents := yaml.NewDecoder(bytes.NewReader(data))
	if err := documents.Decode(&values); err != nil && !errors.Is(err, io.EOF) {
		l.report(path, err)
		return
	}
	for err == nil {
		var more any
		if err = documents.Decode(&more); more != nil || err != nil && !errors.Is(err, io.EOF) {
			l.report(path, errors.New("want one YAML document; remove the line --- between the settings"))
			break
		}
	}
	settings := make(map[string]Setting)
	for _, s := range l.cfg.Settings() {
		settings[s.Name] = s
	}
	keys := slices.SortedFunc(maps.Keys(values),
		func(a, b string) int { return cmp.Compare(values[a].Line, values[b].Line) })
	for _, key := range keys {
		name := fmt.Sprintf("%s:%d: %s", path, values[key].Line, key)
		setting, ok := settings[key]
		if !ok {
			l.report(name, unknownSetting(key, slices.Collect(maps.Keys(settings))))
			continue
		}
		text, err := flagText(values[key], setting.Type() == "strings")
		if err != nil {
			l.invalid[key] = true
			l.report(name, err)
			continue
		}
		l.set(setting, name, text)
	}
}

// flagText returns a value of the file as it would be written on the command line.
func flagText(value yaml.Node, list bool) (string, error) {
	switch {
	case value.Kind == yaml.SequenceNode && list:
		var items []string
		err := value.Decode(&items)
		return strings.Join(items, ","), err
	case value.Kind != yaml.ScalarNode:
		return "", errors.New("want a single value")
	case value.Tag == "!!null":
		return "", errors.New("want a value")
	}
	return value.Value, nil
}

// DidYouMean returns a question with the most similar one of the known names, or "" if none is similar.
func DidYouMean(name string, known []string) string {
	best, least := "", 1+len(name)/3
	for _, k := range known {
		if d := editDistance(name, k); d < least || d == least && (best == "" || k < best) {
			best, least = k, d
		}
	}
	if best == "" {
		return ""
	}
	return "; did you mean " + best + "?"
}

// editDistance returns how many letters to insert, delete or replace to turn a into b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			replace := diagonal
			if a[i] != b[j] {
				replace++
			}
			diagonal = row[j+1]
			row[j+1] = min(replace, row[j]+1, diagonal+1)
		}
	}
	return row[len(b)]
}
