//go:build e2e

package upgrade

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"pier/cmd/pier/config"
)

// settingRow matches the flag, variable, YAML key and default in a row of the settings reference.
var settingRow = regexp.MustCompile("(?m)^\\| `(--.+?)` \\| `(.+?)` \\| `(.+?)` \\| (.*?) \\|")

// changedDefaults has the new values of the defaults that have changed on purpose. The changelog's upgrade notes must
// announce each of them, as docs/upgrade.md promises.
var changedDefaults = map[string]string{}

// Every setting of every release since 1.0.0-rc.1 still works as a flag, as a variable and as a YAML key. It has its
// old default, unless that is among changedDefaults.
func TestReleasedSettingsStillWork(t *testing.T) {
	for _, r := range releases(t) {
		page := r.readReference(t, "configuration.md")
		rows := settingRow.FindAllStringSubmatch(page, -1)
		if len(rows) == 0 || len(rows) != strings.Count(page, "\n| `") {
			t.Fatalf("release %s: parsed %d rows of the settings reference, want all rows and at least one", r, len(rows))
		}

		for _, row := range rows {
			s := setting{flag: row[1], variable: row[2], key: row[3], defaultValue: row[4]}
			s.defaultValue = cmp.Or(changedDefaults[s.key], s.defaultValue)
			if s.key == "name" {
				hostname, err := os.Hostname()
				must(t, err)
				s.defaultValue = hostname
			}

			if err := s.check(t); err != nil {
				t.Errorf("a setting of release %s is incompatible with the current version: %v", r, err)
			}
		}

		if _, err := loadYAML(t, r.read(t, "deploy/pier.yaml")); err != nil {
			t.Errorf("loading the pier.yaml of release %s failed: %v; want it to be still valid", r, err)
		}
	}
}

func TestSettingsComparisonFindsBreakingChanges(t *testing.T) {
	for planted, want := range map[setting]string{
		{"--upload-ttl", "PIER_UPLOAD_TTL", "upload-ttl", "1440m"}: "",
		{"--gone", "PIER_UI", "ui", "true"}:                        "--gone is refused",
		{"--ui", "PIER_GONE", "ui", "true"}:                        "PIER_GONE is refused",
		{"--ui", "PIER_UI", "gone", "true"}:                        "gone is refused",
		{"--ui", "PIER_UI", "ui", "7"}:                             "--ui is refused",
		{"--ui", "PIER_UI", "ui", "false"}:                         "the default of --ui",
		{"--ui", "PIER_TEST_IGNORED", "ui", "true"}:                "PIER_TEST_IGNORED has no effect",
	} {
		wantProblem(t, fmt.Sprint(planted), planted.check(t), want)
	}
}

// setting is a setting as a release has documented it.
type setting struct{ flag, variable, key, defaultValue string }

// check loads the setting as a flag, as an environment variable and as a YAML key. It returns an error for the first
// way in which the current version is incompatible.
func (s setting) check(t *testing.T) error {
	asFlag := func(value string) (config.Config, error) { return load([]string{s.flag + "=" + value}, nil) }
	asVariable := func(value string) (config.Config, error) { return load(nil, []string{s.variable + "=" + value}) }
	asKey := func(value string) (config.Config, error) { return loadYAML(t, fmt.Sprintf("%s: %q", s.key, value)) }
	currentDefault := s.valueIn(config.Default())

	for _, source := range []struct {
		name string
		load func(value string) (config.Config, error)
	}{{s.flag, asFlag}, {s.variable, asVariable}, {s.key, asKey}} {
		cfg, err := source.load(s.defaultValue)
		if err != nil {
			return fmt.Errorf("%s is refused: %w", source.name, err)
		}
		if s.valueIn(cfg) != currentDefault {
			return fmt.Errorf("the default of %s has changed from %q to %q", s.flag, s.defaultValue, currentDefault)
		}

		// Load a value other than the default. Ignore the error, because the loader stores the value even if validation
		// fails.
		cfg, _ = source.load(s.otherValue())
		if s.valueIn(cfg) == currentDefault {
			return fmt.Errorf("%s has no effect, want it to change the setting", source.name)
		}
	}
	return nil
}

// valueIn returns the setting's value in cfg, or "" if there is no such setting.
func (s setting) valueIn(cfg config.Config) string {
	for _, current := range cfg.Settings() {
		if current.Flag() == s.flag {
			return current.String()
		}
	}
	return ""
}

// otherValue returns a value that has the same type as the default, but differs from it.
func (s setting) otherValue() string {
	if number, err := strconv.Atoi(s.defaultValue); err == nil {
		return strconv.Itoa(number + 1)
	}
	if enabled, err := strconv.ParseBool(s.defaultValue); err == nil {
		return strconv.FormatBool(!enabled)
	}
	if duration, err := time.ParseDuration(s.defaultValue); err == nil {
		return (duration + time.Second).String()
	}
	return "10GiB" // The remaining settings take sizes or strings.
}

// load reads the settings in the same way as `pier serve`.
func load(args, environment []string) (config.Config, error) {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	config.AddFlags(flags)
	if err := flags.Parse(args); err != nil {
		return config.Config{}, err
	}

	return config.Load(flags, environment)
}

func loadYAML(t *testing.T, text string) (config.Config, error) {
	file := filepath.Join(t.TempDir(), "pier.yaml")
	must(t, os.WriteFile(file, []byte(text), 0o600))

	return load([]string{"--config", file}, nil)
}
