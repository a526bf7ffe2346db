package model

import "fmt"

// SettingError explains why a change to an upstream or a webhook was refused. The same settings come from flags, web
// forms and YAML files, so the message names the setting without a flag's leading dashes, which the CLI adds itself.
type SettingError struct {
	// Setting is the setting's name in the admin API. It is empty if no single setting is at fault.
	Setting string
	Err     error
}

// InvalidSetting returns a *SettingError with a formatted explanation.
func InvalidSetting(setting, format string, args ...any) error {
	return &SettingError{Setting: setting, Err: fmt.Errorf(format, args...)}
}

func (e *SettingError) Error() string {
	if e.Setting == "" {
		return e.Err.Error()
	}

	return e.Setting + ": " + e.Err.Error()
}
