package provision

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"pier/cmd/pier/config"
	"pier/internal/disk"
)

// header begins each file that `pier init` writes. If it changes, the files of earlier versions count as edited.
const header = "# Written by `pier init`. You can edit this file; restart the node afterwards.\n" +
	"# `pier serve --help` describes all settings.\n"

// configFile is the configuration file as it was before the command ran. The file may be missing.
type configFile struct {
	path   string
	text   string
	values config.Values
	// isEdited is true if rewriting the file would lose someone's comments or layout.
	isEdited bool
}

func readConfigFile(path string) (configFile, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return configFile{path: path}, nil
	}
	if err != nil {
		return configFile{}, err
	}

	values, err := config.FileValues(path)
	if err != nil {
		return configFile{}, fmt.Errorf("%w:\n%w", ErrSettings, err)
	}

	f := configFile{path: path, text: string(data), values: values}
	f.isEdited = !f.isBlank() && f.text != header+values.YAML()
	return f, nil
}

// isBlank reports whether the file sets no more than the example that the package installs.
func (f configFile) isBlank() bool {
	return len(f.values) == 0 || maps.Equal(f.values, config.Values{"data-dir": DataDir})
}

// needsUpdate reports whether the file must be written to give the node these values. If an edited file would have to
// change, needsUpdate returns an error that lists the changes.
func (f configFile) needsUpdate(values config.Values) (bool, error) {
	if !f.isEdited {
		return f.text != header+values.YAML(), nil
	}

	current, _ := f.values.Config()
	wanted, _ := values.Config()
	currentSettings := current.Settings()

	changes := config.Values{}
	for i, setting := range wanted.Settings() {
		if setting.String() != currentSettings[i].String() {
			changes[setting.Name] = values[setting.Name]
		}
	}
	if len(changes) == 0 {
		return false, nil
	}

	return false, fmt.Errorf("%s has been edited, so `pier init` doesn't change it; move the file away, or put these "+
		"settings into it and restart the node if it is running; then run this command again:\n%s",
		f.path, strings.TrimRight(changes.YAML(), "\n"))
}

// replace writes the values to the file. The example is kept as FILE.orig, since someone may have added comments to it.
func (f configFile) replace(values config.Values) error {
	if err := disk.CreatePublicDir(filepath.Dir(f.path)); err != nil {
		return err
	}

	if f.isBlank() && f.text != "" {
		if err := f.write(f.path+".orig", f.text); err != nil {
			return err
		}
	}

	return f.write(f.path, header+values.YAML())
}

// write stores text at path, with the permissions of the configuration file. If there is no such file yet, everyone may
// read the new one: the service's user must be able to, and the settings hold no secrets.
func (f configFile) write(path, text string) error {
	return disk.WriteSharedFile(path, func(out *os.File) error {
		if err := out.Chmod(0o644); err != nil {
			return err
		}
		if err := disk.CopyMode(out, f.path); err != nil {
			return err
		}

		_, err := out.WriteString(text)
		return err
	})
}
