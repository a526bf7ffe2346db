package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/internal/cafile"
	"pier/internal/textfile"
)

// AddSettings gives a command a flag for each setting of a request. Before the command runs, the flags that the user
// has given are stored in that request, and the files that they name are read.
func AddSettings(cmd *cobra.Command, settings []client.Setting) {
	for _, s := range settings {
		addSetting(cmd.Flags(), s)
	}

	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		for _, s := range settings {
			flag := cmd.Flag(cmp.Or(s.Flag, s.Name))
			if !flag.Changed {
				continue
			}

			value, err := readSetting(cmd, flag.Value, s.Syntax)
			if err != nil {
				return err
			}
			s.Set(value)
		}

		return nil
	}
}

// addSetting defines the flag of a setting, which must be a text, a switch, a list or a map.
func addSetting(flags *pflag.FlagSet, s client.Setting) {
	name := cmp.Or(s.Flag, s.Name)
	value, _ := s.Get()
	_, isSwitch := value.(bool)
	_, isList := value.([]string)

	switch {
	case isSwitch:
		flags.Bool(name, false, s.Help)
	case isList && s.Syntax == client.Plain:
		flags.StringSlice(name, nil, s.Help)
	case isList || s.Syntax == client.GroupMap:
		flags.StringArray(name, nil, s.Help)
	default:
		flags.String(name, "", s.Help)
	}
}

// readSetting returns the value of a flag, or the contents of the file that it names.
func readSetting(cmd *cobra.Command, flag pflag.Value, syntax client.Syntax) (any, error) {
	text := flag.String()
	list, isList := flag.(pflag.SliceValue)

	switch {
	case syntax == client.CAFile:
		return cafile.ReadCA(text)
	case syntax == client.KeySetFile:
		return readKeySet(text)
	case syntax == client.SecretText:
		return ReadSecret(cmd, text)
	case syntax == client.HeaderFile:
		return apply.ReadHeaders(text)
	case syntax == client.GroupMap:
		return parseGroupMap(list.GetSlice())
	case isList:
		return list.GetSlice(), nil
	case flag.Type() == "bool":
		return text == "true", nil
	}
	return text, nil
}

// parseGroupMap parses the --map flags. The keys are the provider's group names, and the values are the names in Pier.
func parseGroupMap(mappings []string) (map[string]string, error) {
	groups := make(map[string]string)
	for _, mapping := range mappings {
		// Split at the last equals sign, because an LDAP distinguished name contains equals signs too.
		theirs, group, found := strings.CutLast(mapping, "=")
		if !found || theirs == "" {
			return nil, UsageError("--map %s: want THEIRS=GROUP, which is the provider's group followed by "+
				"its name in Pier", mapping)
		}

		theirs, group = strings.TrimSpace(theirs), strings.TrimSpace(group)
		if other, isMapped := groups[theirs]; isMapped && other != group {
			return nil, UsageError("--map: %s is mapped to both %s and %s; choose one group", theirs, other, group)
		}

		groups[theirs] = group
	}

	return groups, nil
}

// maxKeySetFile limits how much of a key set is read, in bytes. The node checks the exact size.
const maxKeySetFile = 1 << 20

// readKeySet returns the contents of a file with an issuer's public keys (JWKS), or "" if path is empty.
func readKeySet(path string) (string, error) {
	if path == "" {
		return "", nil
	}

	file, err := textfile.Read(path, maxKeySetFile)
	if err != nil {
		return "", err
	}
	if err := file.Check(); err != nil {
		return "", err
	}

	// An empty file would create a rule without keys, and the nodes would then try to fetch the keys from the issuer.
	keys := textfile.Trim(file.Text)
	if keys == "" {
		return "", fmt.Errorf("%s is empty; fill it with `kubectl get --raw /openid/v1/jwks`", path)
	}

	return keys, nil
}
