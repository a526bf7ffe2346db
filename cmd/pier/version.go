package main

import "runtime/debug"

// version is set by the linker in release builds, and is empty in all other builds.
var version = ""

// versionText returns the version of a release. For a development build it returns "dev", with the commit if known.
func versionText() string {
	if version != "" {
		return version
	}

	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "dev"
	}

	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && len(s.Value) >= 12 {
			return "dev-" + s.Value[:12]
		}
	}

	return "dev"
}
