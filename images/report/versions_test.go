package report

import (
	"strings"
	"testing"
)

func TestSearchWithAVersionFindsThePackage(t *testing.T) {
	for name, texts := range map[string][]string{
		"xz-utils": {
			"xz-utils 5.6.0", "xz-utils@5.6.0", "xz-utils:5.6.0", "xz-utils=5.6.0", "xz-utils == 5.6.0", "xz-utils<5.6.2",
			"xz-utils v5", "xz-utils (5.6.0)", "xz-utils-5.6.0", "xz-utils/5.6.0", "xz-utils_5.6.0-0.2_amd64.deb",
			"XZ Utils 5.6.0", "xz-utils versions 5.6.0 through 5.6.1", "5.6.0 and 5.6.1 of xz-utils", "xz-5.6.0.tar.gz",
			"xz-utils\u00a05.6.0", "`xz-utils` 5.6.0", "xz-utils@latest", "pkg:deb/debian/xz-utils@5.6.0?arch=amd64",
			"pkg:deb/debian/xz-utils", "xz-utils:amd64 1:5.6.0", "CVE-2024-3094 xz-utils 5.6.0", "“xz-utils” 5.6.0",
			"**xz-utils** 5.6.0", "xz-utils–5.6.0", "pkg:deb/debian/xz-utils@5.6.0 is affected",
			"xz-utils,", "“xz-utils”.", "(xz-utils)", "`xz-utils`:", "CVE-2024-3094:xz-utils@5.6.0", "openssl,xz-utils",
			"pkg:deb/debian/xz-utils@5.6.0, pkg:deb/debian/liblzma5@5.6.0", "pkg:deb/debian/liblzma5@5.6.0\nxz-utils 5.6.0",
			`["pkg:deb/debian/xz-utils","pkg:deb/debian/liblzma5"]`, "pkg:deb/debian/xz-utils@5.6.0 (see example.com/1)",
		},
		"log4j-core": {
			"org.apache.logging.log4j:log4j-core:2.14.1", "log4j-core-2.14.1.jar", "Apache Log4j 2.14.1",
			"pkg:maven/org.apache.logging.log4j/log4j-core@2.14.1", "org.apache.logging.log4j:log4j-core",
			"org.apache.logging.log4j/log4j-core@2.14.1", "BOOT-INF/lib/log4j-core-2.14.1.jar",
		},
		"org.apache.logging.log4j/log4j-core": {"org.apache.logging.log4j:log4j-core", "log4j-core 2.14.1"},

		"@babel/core": {"@babel/core", "@babel/core@7.1.0", "@babel/core ^7", "pkg:npm/%40babel/core@7.1.0"},
		"lodash":      {"pkg:npm/lodash<4.17.21", "pkg:npm/lodash~=4.17", "pkg:npm/lodash@>=4.0.0 <4.17.21"},
		"golang.org/x/net": {
			"golang.org/x/net@v0.1.0", "pkg:golang/golang.org/x/net@v0.1.0", "golang.org/x/net/http2@v0.1.0",
		},
		"Newtonsoft.Json":   {"Newtonsoft.Json.12.0.1"},
		"typing-extensions": {"typing_extensions==4.0.0", "typing.extensions"},
		"v8":                {"v8@11.2", "V8 11.2", "Google V8 11.2"},
		"stdlib":            {"stdlib go1.21.0", "net/http before go1.21.9", "Go 1.21.8", "go1.21.8"},
		"systemd":           {"systemd 252", "systemd-252", "systemd-252-14.el9.x86_64"},
		"389-ds-base":       {"389-ds-base", "Red Hat 389-ds-base 2.3.1"},
		"tzdata":            {"tzdata 2024a", "tzdata=2024a", "tzdata-2024a"},
		"llama.cpp":         {"llama.cpp < b3561", "llama.cpp<b3561", "llama.cpp-b3561"},
		"7zip":              {"7zip 22.01", "7zip 9e", "7z 24.08", "7z before 24.08"},
		"0x":                {"0x@4.1.4", "0x 4.1.4", "pkg:npm/0x@4.1.4"},
		"python3.11":        {"python3.11", "python3.11 3.11.2"},
	} {
		for _, text := range texts {
			query, err := Query{Text: text}.normalized()
			if err != nil || !query.matchesPackage(name) {
				t.Errorf("a search for %q (names %q, error %v) misses the package %s", text, query.names, err, name)
			}
			if query.matchesPackage("libcrypto-inetutils2") && !strings.Contains(text, "Utils") {
				t.Errorf("a search for %q (names %q) finds an unrelated package", text, query.names)
			}
		}
	}
}

func TestNamesWithDigitsHaveNoVersion(t *testing.T) {
	for _, text := range []string{
		"libssl3", "libglib2.0-0", "gcc-12-base", "gopkg.in/yaml.v3", "github.com/go-chi/chi/v5", "@babel/core",
		"org.example.log4j:core", "Simple Launcher", "CVE-2026-1234", "RHSA-2026:1234", "GHSA-2222-3333-4445", "",
	} {
		if names := PackageNames(text); names != nil {
			t.Errorf("PackageNames(%q) = %q, want none", text, names)
		}
	}
}

func TestSearchFindsAnIDInsideAText(t *testing.T) {
	for id, texts := range map[string][]string{
		"CVE-2024-3094": {
			"CVE-2024-3094:", "<CVE-2024-3094>", "CVE-2024-1/CVE-2024-3094", "CVE-2024-1;CVE-2024-3094",
			"https://advisories.example/detail/CVE-2024-3094#top", "CVE\u20112024\u20113094", "CVE–2024–3094",
			"https://blog.example/about-cve-2024-3094-2",
		},
		"GHSA-2222-3333-4445": {"https://advisories.example/GHSA-2222-3333-4445"},
		"RHSA-2024:1234":      {"RHSA-2024:1234", "RHSA-2024:1234 openssl"},
		"DSA-5649-1":          {"DSA-5649-1 xz-utils 5.6.0", "https://advisories.example/tracker/DSA-5649-1"},
		"GO-2024-2687":        {"https://advisories.example/vuln/GO-2024-2687"},
		"RUSTSEC-2024-0003":   {"https://advisories.example/RUSTSEC-2024-0003.html"},
		"SUSE-SU-2024:1234-1": {"SUSE-SU-2024:1234-1: important"},
	} {
		for _, text := range texts {
			query, err := Query{Text: text}.normalized()
			if err != nil || !query.matchesFinding(Finding{ID: id}) || query.matchesFinding(Finding{ID: "CVE-2024-309"}) {
				t.Errorf("a search for %q looks for the IDs %q (error %v), want %s", text, query.ids, err, id)
			}
		}
	}
}

// Strangers can search, and the aliases of each ID are read from reports.
func TestSearchLooksUpFewIDs(t *testing.T) {
	for repetitions, want := range map[int]int{10: 1, 1000: 0} {
		ids := PossibleIDs(strings.Repeat("CVE-2024-3094 ", repetitions))
		if len(ids) != want {
			t.Errorf("%d repetitions of an ID are looked up as %.200q, want %d IDs", repetitions, ids, want)
		}
	}
}

func FuzzPackageNames(f *testing.F) {
	f.Add("xz-utils versions 5.6.0 through 5.6.1")
	f.Add("pkg:npm/%40babel/core@7.1.0")
	f.Add("pkg:npm")

	f.Fuzz(func(t *testing.T, text string) {
		for _, name := range PackageNames(text) {
			if name == "" {
				t.Errorf("PackageNames(%q) has an empty name, which would match every package", text)
			}
		}
	})
}

func TestSearchIgnoresPunctuationInNames(t *testing.T) {
	for _, c := range []struct {
		text, name string
		want       bool
	}{
		{"7-Zip", "7zip", true},
		{"7-Zip 24.08", "p7zip-full", true},
		{"7 zip", "7zip", true},
		{"7zip", "7-Zip", true},
		{"Node.js", "nodejs", true},
		{"c++", "libstdc++6", true},
		{"c++", "libc6", false},
		{"c#", "libc6", false},
		{"--", "libc6", false},
	} {
		query, err := Query{Text: c.text}.normalized()
		if got := query.matchesPackage(c.name); got != c.want || err != nil {
			t.Errorf("a search for %q finds %q = %t (error %v), want %t", c.text, c.name, got, err, c.want)
		}
	}
}
