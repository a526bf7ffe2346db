// Package config defines the settings of a node. Flags, variables, keys of the configuration file, help and
// docs/configuration.md are derived from one definition (Config.Sections). Load reports all invalid settings at once,
// each under the name that the user wrote.
package config
