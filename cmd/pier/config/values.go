package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// Values maps the names of settings to their text, in the format of a flag. Unlike a Config, it distinguishes a setting
// that was left out from one that has its default value. `pier init` uses it to build a configuration file.
type Values map[string]string

// GivenValues returns the settings in the flags and the environment. It fails if a value is malformed or a variable is
// unknown, but doesn't check how the settings are combined.
func GivenValues(flags *pflag.FlagSet, environment []string) (Values, error) {
	l := newLoader()
	variables := pierVariables(environment)
	l.applyVariablesAndFlags(variables, flags)
	l.reportUnknownVariables(variables)

	return l.values, errors.Join(l.errs...)
}

// FileValues is like GivenValues, but returns the settings in a configuration file.
func FileValues(path string) (Values, error) {
	l := newLoader()
	l.applyFile(path)

	return l.values, errors.Join(l.errs...)
}

// Has reports whether a setting is present, even with an empty value.
func (v Values) Has(name string) bool {
	_, ok := v[name]
	return ok
}

// Config applies the values to the defaults, and validates the result. Like Load, it returns the valid settings even
// if there is an error.
func (v Values) Config() (Config, error) {
	l := newLoader()
	for _, setting := range l.cfg.Settings() {
		if v.Has(setting.Name) {
			l.set(setting, setting.Name, v[setting.Name])
		}
	}

	return l.cfg, errors.Join(append(l.errs, l.cfg.Validate())...)
}

// YAML formats the values as a configuration file, with a heading for each section.
func (v Values) YAML() string {
	cfg, _ := v.Config()

	var text strings.Builder
	for _, section := range cfg.Sections() {
		present := slices.DeleteFunc(section.Settings, func(s Setting) bool { return !v.Has(s.Name) })
		if len(present) > 0 {
			fmt.Fprintf(&text, "\n# %s\n", section.Title)
		}

		for _, setting := range present {
			fmt.Fprintf(&text, "%s: %s", setting.Name, setting.yamlValue(v[setting.Name]))
		}
	}

	return text.String()
}

// yamlValue encodes the setting's value, followed by a newline. It needs the original text, because String rounds
// sizes.
func (s Setting) yamlValue(text string) []byte {
	node := &yaml.Node{Kind: yaml.ScalarNode, Value: text}

	// Encoding strings can't fail.
	switch field := s.field.(type) {
	case *string:
		node.SetString(text)
	case *[]string:
		_ = node.Encode(*field)
		node.Style = yaml.FlowStyle
	}

	data, _ := yaml.Marshal(node)
	return data
}

// inheritable names the settings that `pier init --invite` copies from a member, so that all nodes treat clients alike.
// None of their values is a secret.
var inheritable = []string{
	"listen", "cluster-listen", "http-listen", "mirror-listen", "metrics-listen",
	"tls", "hostnames", "tls-cert", "tls-key", "tls-client-ca", "acme-directory", "acme-email", "acme-ca-file",
	"public-url", "trusted-proxies", "insecure-http", "token-ttl", "cors-origins", "metrics-public", "ui",
	"audit-pulls", "credential-helper", "max-voters", "raft-timeout", "repair-delay", "upload-ttl", "virtual-ip",
}

// Inheritable returns the settings that a new node should copy from this one. If withReplication is true, they include
// --replicas and --write-quorum.
func (c Config) Inheritable(withReplication bool) map[string]string {
	if withReplication {
		return c.valuesOf(append([]string{"replicas", "write-quorum"}, inheritable...)...)
	}
	return c.valuesOf(inheritable...)
}
