package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"pier/internal/spelling"
	"pier/internal/textfile"
	"pier/internal/yamldoc"
)

// FileFlag is the name of the flag that gives the path of the configuration file.
const FileFlag = "config"

// AddFlags registers --config and one flag for each setting. Pass the flag set to Load after parsing it.
func AddFlags(flags *pflag.FlagSet) {
	flags.String(FileFlag, "", "YAML file with settings")

	defaults := Default()
	for _, setting := range defaults.Settings() {
		value := &flagValue{text: setting.String(), kind: setting.Type()}
		flag := flags.VarPF(value, setting.Name, "", setting.Help)
		if setting.Type() == "bool" {
			flag.NoOptDefVal = "true"
		}
	}
}

// flagValue stores the unparsed text of a flag. Parsing is left to Load, so that all invalid settings can be reported
// together.
type flagValue struct {
	text, kind string
	set        bool
}

func (f *flagValue) String() string { return f.text }
func (f *flagValue) Type() string   { return f.kind }

// Set stores the text of the flag, and never fails. Repeating a flag that takes a list appends to the list.
func (f *flagValue) Set(text string) error {
	if f.set && f.kind == "strings" {
		text = f.text + "," + text
	}

	f.text = text
	f.set = true
	return nil
}

// Load reads and validates the settings. Flags override environment variables, variables override the configuration
// file, and the file overrides the defaults. The environment has the format of os.Environ.
//
// The error lists every invalid or unknown setting under the name that the user wrote. Even then, the returned Config
// contains the valid settings.
func Load(flags *pflag.FlagSet, environment []string) (Config, error) {
	l := newLoader()
	variables := pierVariables(environment)

	path := variables["PIER_CONFIG"]
	if flags.Changed(FileFlag) {
		path = flags.Lookup(FileFlag).Value.String()
	}
	if path != "" {
		l.cfg.file = path
		l.applyFile(path)
	}

	l.applyVariablesAndFlags(variables, flags)
	l.reportUnknownVariables(variables)

	for _, p := range l.cfg.problems() {
		if !l.invalid[p.setting] {
			l.report(cmp.Or(l.source[p.setting], p.setting), p.err)
		}
	}

	return l.cfg, errors.Join(l.errs...)
}

// pierVariables returns the environment variables whose names begin with PIER_, keyed by name.
func pierVariables(environment []string) map[string]string {
	variables := make(map[string]string)
	for _, entry := range environment {
		name, value, ok := strings.Cut(entry, "=")
		if ok && strings.HasPrefix(name, "PIER_") {
			variables[name] = value
		}
	}

	return variables
}

// FromEnvironment loads the settings from environment variables and from the file that PIER_CONFIG names.
// FromEnvironment is meant for commands that only need to find a node's directories, so it ignores invalid settings and
// leaves them for `pier serve` to report.
func FromEnvironment(environment []string) Config {
	cfg, _ := Load(new(pflag.FlagSet), environment)
	cfg.DataDir = cmp.Or(cfg.DataDir, Default().DataDir)
	return cfg
}

// ServiceFile is the configuration file that Pier's systemd unit uses.
const ServiceFile = "/etc/pier/pier.yaml"

// ServiceDataDir returns the data directory that a configuration file specifies. It returns "" if the file doesn't
// specify an absolute path, or if the environment sets PIER_DATA_DIR or PIER_CONFIG, even to an empty value.
func ServiceDataDir(file string, environment []string) string {
	for _, entry := range environment {
		if strings.HasPrefix(entry, "PIER_DATA_DIR=") || strings.HasPrefix(entry, "PIER_CONFIG=") {
			return ""
		}
	}

	dir := FromEnvironment([]string{"PIER_CONFIG=" + file}).DataDir
	if !filepath.IsAbs(dir) {
		return ""
	}

	return dir
}

// serviceLink matches the NAME=VALUE pairs that Kubernetes injects into pods for a Service named "pier" or "pier-*".
// It deliberately doesn't match PIER_PORT=5000, because a user who writes that should learn that it isn't a setting.
var serviceLink = regexp.MustCompile(`^PIER_(\w+_)?(SERVICE_(HOST|PORT)[_=]|PORT_\d|PORT=\w+://)`)

func unknownSetting(name string, known []string) error {
	return errors.New("unknown setting" + DidYouMean(name, known))
}

// loader builds a Config from its sources, and collects the errors that it finds along the way.
type loader struct {
	cfg Config
	// source maps the name of a setting to the flag, variable or line of the file that set it last.
	source map[string]string
	// invalid marks the settings whose values couldn't be parsed, so that validation doesn't report them again.
	invalid map[string]bool
	// values holds the text of each setting that a source has set.
	values Values
	errs   []error
}

func newLoader() *loader {
	return &loader{cfg: Default(), source: make(map[string]string), invalid: make(map[string]bool), values: Values{}}
}

func (l *loader) report(name string, err error) {
	l.errs = append(l.errs, fmt.Errorf("%s: %w", name, err))
}

// set parses and stores the value of a setting. source names the flag, variable or line that the value came from.
func (l *loader) set(setting Setting, source, value string) {
	err := setting.Set(value)
	if err != nil {
		l.report(source, err)
	}

	l.values[setting.Name] = value
	l.source[setting.Name] = source
	l.invalid[setting.Name] = err != nil
}

// applyVariablesAndFlags applies the environment variables and then the flags. Whenever a variable or flag changes a
// value from the configuration file, the change is recorded in Config.Overrides.
func (l *loader) applyVariablesAndFlags(variables map[string]string, flags *pflag.FlagSet) {
	for _, setting := range l.cfg.Settings() {
		fileKey := l.source[setting.Name]
		fileValue := setting.String()

		if value, ok := variables[setting.variable()]; ok {
			l.set(setting, setting.variable(), value)
		}
		if flags.Changed(setting.Name) {
			l.set(setting, setting.Flag(), flags.Lookup(setting.Name).Value.String())
		}

		if fileKey != "" && setting.String() != fileValue {
			l.cfg.Overrides = append(l.cfg.Overrides, Override{
				Key:     fileKey,
				Ignored: fileValue,
				By:      l.source[setting.Name],
				Value:   setting.String(),
			})
		}
	}
}

// reportUnknownVariables reports the PIER_ variables that aren't settings, since they are probably misspelled. It
// ignores the variables that belong to client commands, to tests and to Kubernetes.
func (l *loader) reportUnknownVariables(variables map[string]string) {
	known := []string{"PIER_CONFIG", "PIER_SERVER", "PIER_TOKEN"}
	for _, setting := range l.cfg.Settings() {
		known = append(known, setting.variable())
	}

	for _, name := range slices.Sorted(maps.Keys(variables)) {
		ignored := strings.HasPrefix(name, "PIER_TEST_") || serviceLink.MatchString(name+"="+variables[name])
		if !ignored && !slices.Contains(known, name) {
			l.report(name, unknownSetting(name, known))
		}
	}
}

// applyFile applies the settings in a YAML configuration file, and reports any errors in line order.
func (l *loader) applyFile(path string) {
	file, err := textfile.Read(path, yamldoc.MaxSize)
	if err != nil {
		l.report("read the configuration", err)
		return
	}

	root, err := yamldoc.Parse(file)
	if root == nil {
		l.errs = append(l.errs, err) // The error is nil for an empty file.
		return
	}
	if root.Kind != yaml.MappingNode {
		l.errs = append(l.errs, file.Errorf(root.Line, "want settings in the form NAME: VALUE, with a space after the colon"))
		return
	}

	settings := make(map[string]Setting)
	for _, setting := range l.cfg.Settings() {
		settings[setting.Name] = setting
	}

	for pair := range slices.Chunk(root.Content, 2) {
		key, value := pair[0].Value, pair[1]
		source := fmt.Sprintf("%s:%d: %s", path, value.Line, key)

		// Underscores are accepted too, because the files of `pier apply` use them.
		name := strings.ReplaceAll(key, "_", "-")
		setting, ok := settings[name]
		if !ok {
			l.report(source, unknownSetting(name, slices.Collect(maps.Keys(settings))))
			continue
		}

		if earlier := l.source[name]; earlier != "" {
			l.report(source, fmt.Errorf("already set at %s; remove one of the two", earlier))
			continue
		}

		text, err := flagText(value, setting.Type() == "strings")
		if err != nil {
			l.invalid[name] = true
			l.report(source, err)
			continue
		}

		l.set(setting, source, text)
	}
}

// flagText converts a YAML value to the text that the equivalent flag would have. It accepts a sequence only if the
// setting is a list.
func flagText(value *yaml.Node, list bool) (string, error) {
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

// DidYouMean suggests a correction for a misspelled name, as a suffix for an error message. The result is "; did you
// mean X?", where X is the most similar known name, or "" if no known name is similar enough.
func DidYouMean(name string, known []string) string {
	// The dashes of a flag say nothing about similarity.
	letters := len(strings.TrimLeft(name, "-"))

	best := spelling.Closest(name, known, max(1, letters/3))
	for _, candidate := range known {
		if isTransposition(name, candidate) {
			best = candidate
		}
	}

	if best == "" {
		return ""
	}

	return "; did you mean " + best + "?"
}

// isTransposition reports whether swapping two adjacent bytes turns a into b, which is a single typing mistake.
func isTransposition(a, b string) bool {
	for i := 1; i < len(a); i++ {
		swapped := []byte(a)
		swapped[i-1], swapped[i] = a[i], a[i-1]
		if string(swapped) == b {
			return true
		}
	}

	return false
}
