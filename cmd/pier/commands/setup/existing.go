package setup

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"pier/cmd/pier/cli"
	"pier/internal/textfile"
)

// Container tools don't merge their configuration files: a new file replaces what other files say about a registry.
// This file finds the settings that the files of `pier setup` would replace, and those that would replace them.

// registryTable is a [[registry]] table, as containers-registries.conf(5) describes it.
type registryTable struct {
	Prefix     string           `toml:"prefix"`
	Location   string           `toml:"location"`
	Blocked    bool             `toml:"blocked"`
	Insecure   bool             `toml:"insecure"`
	DigestOnly bool             `toml:"mirror-by-digest-only"`
	Mirrors    []map[string]any `toml:"mirror"`

	// file is the path of the file that has the table.
	file string
}

// parseRegistriesConf returns the tables of a registries.conf file, each with a prefix. It converts the lists of the
// format's first version into tables.
func parseRegistriesConf(data []byte) ([]registryTable, error) {
	var conf struct {
		Tables []registryTable `toml:"registry"`
		Lists  map[string]struct {
			Registries []string `toml:"registries"`
		} `toml:"registries"`
	}
	if err := toml.NewDecoder(textfile.NewReader(bytes.NewReader(data))).Decode(&conf); err != nil {
		return nil, err
	}

	tables := conf.Tables
	for _, location := range conf.Lists["block"].Registries {
		tables = append(tables, registryTable{Location: location, Blocked: true})
	}
	for _, location := range conf.Lists["insecure"].Registries {
		tables = append(tables, registryTable{Location: location, Insecure: true})
	}

	for i, table := range tables {
		tables[i].Location = strings.TrimRight(table.Location, "/")
		tables[i].Prefix = strings.TrimRight(cmp.Or(table.Prefix, table.Location), "/")
	}
	return tables, nil
}

// covers reports whether the table's prefix matches all images of a registry. A prefix without a port matches any port.
func (t registryTable) covers(registry string) bool {
	host, _, _ := strings.Cut(registry, ":")
	if domain, isWildcard := strings.CutPrefix(t.Prefix, "*"); isWildcard {
		return strings.HasSuffix(host, domain)
	}
	return t.Prefix == registry || t.Prefix == host
}

// setting describes what would be lost if the table were replaced, or returns "" if nothing would.
func (t registryTable) setting() string {
	switch {
	case t.Blocked:
		return "is blocked"
	case t.Location != "" && t.Location != t.Prefix:
		return "is redirected to " + t.Location
	case t.DigestOnly || len(t.Mirrors) > 0:
		return "has mirror settings"
	case t.Insecure:
		return "has TLS settings"
	}
	return ""
}

// registryTables returns the tables that are in force without pier's own file, sorted by prefix.
func (c *clientFiles) registryTables() ([]registryTable, error) {
	dropIns, err := c.list(path.Dir(registriesConfPath))
	if err != nil {
		return nil, err
	}

	byPrefix := map[string]registryTable{}
	for _, file := range append([]string{"/etc/containers/registries.conf"}, dropIns...) {
		if file == registriesConfPath || path.Ext(file) != ".conf" {
			continue
		}

		data, err := c.read(file)
		if err != nil {
			return nil, err
		}

		tables, err := parseRegistriesConf(data)
		if err != nil {
			return nil, fmt.Errorf("can't tell which registries %s restricts: %w; correct the file, and try again", file, err)
		}

		// The last file wins, but within a file, the first table does.
		for _, table := range slices.Backward(tables) {
			table.file = file
			byPrefix[table.Prefix] = table
		}
	}

	return slices.SortedFunc(maps.Values(byPrefix), func(a, b registryTable) int {
		return strings.Compare(a.Prefix, b.Prefix)
	}), nil
}

// replacedSetting describes the setting that a new table for a registry would replace, or returns "" if there is none.
func replacedSetting(tables []registryTable, registry string) string {
	var longest registryTable
	for _, table := range tables {
		if table.covers(registry) && len(table.Prefix) > len(longest.Prefix) {
			longest = table
		}
	}

	if longest.setting() == "" {
		return ""
	}
	return fmt.Sprintf("%s %s in %s", registry, longest.setting(), longest.file)
}

// overridingTables describes the tables that take precedence over pier's table for a registry. A table for some of the
// registry's repositories matters only if all pulls must go through Pier.
func overridingTables(tables []registryTable, registry string, noFallback bool) []string {
	var problems []string
	for _, table := range tables {
		isReadLater := table.Prefix == registry && table.file > registriesConfPath
		allowsPulls := !table.Blocked || len(table.Mirrors) > 0
		bypassesPier := noFallback && allowsPulls && strings.HasPrefix(table.Prefix, registry+"/")

		if isReadLater || bypassesPier {
			problems = append(problems, fmt.Sprintf("pulls of %s follow the table in %s instead; remove that table, "+
				"or make Pier its mirror", table.Prefix, table.file))
		}
	}
	return problems
}

// competingHostsFile returns someone else's file that a hosts.toml for the registry below dir would hide, or be hidden
// by. It returns "" if there is none. containerd reads only the first directory that exists out of HOST_PORT_,
// HOST:PORT and _default, and may look in Docker's directory after its own.
func (c *clientFiles) competingHostsFile(dir, registry string) (string, error) {
	names := []string{"_default"}
	if host, port, hasPort := strings.CutLast(registry, ":"); hasPort && host != "" {
		names = append(names, host+"_"+port+"_")
	}

	for _, root := range slices.Compact([]string{dir, dockerHostsDir}) {
		for _, name := range names {
			found, err := c.list(path.Join(root, name))
			if err != nil {
				return "", err
			}
			if len(found) > 0 {
				return found[0], nil
			}
		}
	}

	if dir == dockerHostsDir {
		return "", nil
	}

	dockerFile := hostsPath(dockerHostsDir, registry)
	foreign, err := c.conflict(clientFile{path: dockerFile})
	if err != nil || foreign == nil {
		return "", err
	}
	return dockerFile, nil
}

// strictRegistries returns the registries that an earlier run has configured with --no-fallback.
func (c *clientFiles) strictRegistries() ([]string, error) {
	var registries []string
	for file := range c.written {
		data, err := c.read(file)
		if err != nil {
			return nil, err
		}
		registries = append(registries, markedRegistries(data)...)
	}

	slices.Sort(registries)
	return slices.Compact(registries), nil
}

// markedRegistries returns the registries that a file's noFallbackMarker comments name.
func markedRegistries(data []byte) []string {
	var registries []string
	for line := range strings.Lines(string(data)) {
		if registry, isMarker := strings.CutPrefix(line, noFallbackMarker); isMarker {
			registries = append(registries, strings.TrimSpace(registry))
		}
	}
	return registries
}

// checkKeepsTLS returns an error if a node is given without TLS, although an earlier run has configured it with TLS.
func (c *clientFiles) checkKeepsTLS(node endpoint) error {
	if !node.plain {
		return nil
	}

	for file := range c.written {
		data, err := c.read(file)
		if err != nil {
			return err
		}

		if file == cli.InstalledPath(node.address) || bytes.Contains(data, []byte(`"https://`+node.address+`"`)) {
			return fmt.Errorf("this machine connects to %s with TLS; leave out http://, or run `pier setup --undo` first",
				node.address)
		}
	}
	return nil
}
