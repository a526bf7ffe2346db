// Package config defines, loads and validates the settings of a node.
//
// Start with Config.Sections, which defines each setting once. The flags, the environment variables, the keys of the
// configuration file, the help and docs/reference/configuration.md are all derived from that definition. Load merges
// the sources and reports all invalid settings at once, each under the name that the user wrote.
package config
