package config

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"pier/test/kit/saved"
)

var update = flag.Bool("update", false, "write the reference of the settings")

// loadConfig calls Load with the given YAML text, environment variables and command-line arguments.
func loadConfig(t *testing.T, file string, env []string, args ...string) (Config, error) {
	t.Helper()
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	AddFlags(flags)
	if file != "" {
		path := filepath.Join(t.TempDir(), "pier.yaml")
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--config", path)
	}
	if err := flags.Parse(args); err != nil {
		t.Fatal(err)
	}
	return Load(flags, env)
}

func TestFlagsOverrideVariablesWhichOverrideTheFile(t *testing.T) {
	file := "name: file\nreplicas: 3\nlisten: 127.0.0.1:1\njoin:\n  - a:1\n  - b:2\ndisk-reserve: 10GiB\n"
	cfg, err := loadConfig(t, file, []string{"PIER_NAME=variable", "PIER_REPLICAS=2", "HOME=/x"}, "--name", "flag")
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Name != "flag" || cfg.Replicas != 2 || cfg.Listen != "127.0.0.1:1" || len(cfg.Join) != 2 ||
		cfg.DiskReserve.Bytes != 10<<30 {
		t.Errorf("config = %+v, want the name from the flag, replicas from the variable and the rest from the file", cfg)
	}
	if cfg.RepairDelay != 15*time.Minute {
		t.Errorf("repair-delay = %v, want the default of 15m", cfg.RepairDelay)
	}
}

func TestKeysMayHaveUnderscores(t *testing.T) {
	if cfg, err := loadConfig(t, "data_dir: /a\n", nil); err != nil || cfg.DataDir != "/a" {
		t.Errorf("the data directory from data_dir = %q, %v, want /a", cfg.DataDir, err)
	}

	_, err := loadConfig(t, "data_dir: /a\ndata-dir: /b\n", nil)
	if err == nil || !strings.Contains(err.Error(), "already set") {
		t.Errorf("both spellings in one file: %v, want an error that the key is already set", err)
	}
}

// Load reports each value in the file that a variable or a flag overrides.
func TestOverriddenValuesAreReported(t *testing.T) {
	cfg, err := loadConfig(t, "name: file\ndata-dir: /large\nreplicas: 3\n",
		[]string{"PIER_DATA_DIR=/small", "PIER_REPLICAS=3", "PIER_UI=false"}, "--name", "flag")
	var got []string
	for _, o := range cfg.Overrides {
		got = append(got, o.By+" "+o.Ignored+" "+o.Value)
	}
	if err != nil || strings.Join(got, ", ") != "--name file flag, PIER_DATA_DIR /large /small" {
		t.Errorf("overrides = %q, %v, want those by --name and PIER_DATA_DIR", got, err)
	}
}

// A setting that would have no effect is refused.
func TestIneffectiveSettingsAreRefused(t *testing.T) {
	for _, variable := range []string{
		"PIER_PUBLIC_URL=https://a.lan/registry", "PIER_PUBLIC_URL=https://a.lan?x", "PIER_PUBLIC_URL=https://a.lan/#x",
		"PIER_ACME_EMAIL=me@a.example", "PIER_ACME_CA_FILE=ca", "PIER_ACME_DIRECTORY=https://ca.lan",
		"PIER_HOSTNAMES=a.lan:5000", "PIER_HOSTNAMES=https://a.lan", "PIER_PORT=5000", "PIER_CLUSTER_PORT=7000",
		"PIER_DATA_DIR=~/pier", "PIER_BLOB_DIR=~", "PIER_DATA_DIR=/srv/pier\r",
	} {
		name, _, _ := strings.Cut(variable, "=")
		if _, err := loadConfig(t, "", []string{variable}); err == nil || !strings.HasPrefix(err.Error(), name+": ") {
			t.Errorf("Load with %s = %v, want an error that starts with the variable's name", variable, err)
		}
	}

	for file, valid := range map[string]bool{
		"name: a\n---\nreplicas: 3\n": false, "name: a\nname: b\n": false, "---\nname: a\n---\n": true, "# empty\n": true,
		"hostnames: [a.lan, '2001:db8::1']\n": true, "data-dir: ./~/pier\n": true, "name:a\n": false,
	} {
		if _, err := loadConfig(t, file, nil); (err == nil) != valid {
			t.Errorf("Load of the file %q = %v, want success: %t", file, err, valid)
		}
	}
}

func TestLoadErrorNamesEachInvalidSetting(t *testing.T) {
	_, err := loadConfig(t, "colour: blue\nmax-voters: many\n", []string{"PIER_REPLICASS=3", "PIER_UPLOAD_TTL=soon"},
		"--replication-rate", "fast")
	if err == nil {
		t.Fatal("Load accepted unknown and malformed settings, want an error")
	}
	for _, want := range []string{"colour", "max-voters", "PIER_REPLICASS", "PIER_UPLOAD_TTL", "--replication-rate"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error doesn't mention %s:\n%v", want, err)
		}
	}

	_, err = loadConfig(t, "", nil, "--listen", "5000", "--bootstrap-expect", "3", "--write-quorum", "3",
		"--replicas", "2", "--log-level", "loud", "--max-voters", "0")
	if err == nil {
		t.Fatal("Load accepted invalid settings, want an error")
	}
	for _, want := range []string{"listen:", "bootstrap-expect:", "write-quorum:", "log-level:", "max-voters:"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error doesn't mention %s:\n%v", want, err)
		}
	}
}

// Load reports all problems at once, each under the name that the user wrote.
func TestLoadReportsAllProblemsAtOnce(t *testing.T) {
	file := "listen: 5000\ncolour: blue\nname: [a, b]\njoin: {a: b}\nlog-format:\nupload-ttl: -5m\n"
	_, err := loadConfig(t, file, []string{"PIER_REPLICAS=x", "PIER_LISTN=1", "PIER_WRITE_QUORUM=-1"},
		"--max-voters", "0", "--disk-reserve", "NaN%", "--replication-rate", "15EiB",
		"--bootstrap-expect", "9", "--cluster-listen", "a:b", "--repair-delay", "-1s")
	if err == nil {
		t.Fatal("Load accepted invalid settings, want an error")
	}

	wants := []string{
		`pier.yaml:1: listen: "5000" is not HOST:PORT`, "pier.yaml:2: colour: unknown setting",
		"pier.yaml:3: name: want a single value",
		"pier.yaml:4: join: want a single value", "pier.yaml:5: log-format: want a value",
		"pier.yaml:6: upload-ttl: want more than 0",
		"PIER_REPLICAS: want a whole number", "PIER_LISTN: unknown setting; did you mean PIER_LISTEN?",
		"PIER_WRITE_QUORUM: want 0 or more",
		"--max-voters: want 1 to 9", "--disk-reserve: want a percentage", "--replication-rate: want a size",
		"--bootstrap-expect: want 0 to 7",
		`--cluster-listen: "a:b" is not HOST:PORT`, "--repair-delay: want more than 0",
	}
	for _, want := range wants {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error doesn't contain %q:\n%v", want, err)
		}
	}

	// Expect one more line than wants has, because --bootstrap-expect causes two problems.
	if got := strings.Count(err.Error(), "\n") + 1; got != len(wants)+1 {
		t.Errorf("Load reported %d problems, want %d:\n%v", got, len(wants)+1, err)
	}
}

// docs/reference/configuration.md is generated: go test ./cmd/pier/config -run Reference -update
func TestReferenceIsUpToDate(t *testing.T) {
	var out strings.Builder
	out.WriteString("# Settings\n\n<!-- Generated by `go test ./cmd/pier/config -run Reference -update`. -->\n\n" +
		"Use a setting as a flag of `pier serve` (`--data-dir /data`), as a variable (`PIER_DATA_DIR=/data`), or in\n" +
		"the YAML file of `--config` or `PIER_CONFIG` (`data-dir: /data`). Flags override variables, and variables\n" +
		"override the file. The log names each value of the file that is overridden. Separate the entries of lists by\n" +
		"commas. [pier.yaml](../../deploy/pier.yaml) is an example. Keys may have underscores too (`data_dir`).\n\n" +
		"Other commands talk to the node of `--data-dir`, `PIER_DATA_DIR` or `PIER_CONFIG`. Without these, they use the\n" +
		"node in `./data`, else the server of the last `pier auth login`, else the node of `/etc/pier/pier.yaml`.\n")

	defaults := Default()
	defaults.Name = "the machine's host name"
	for _, section := range defaults.Sections() {
		out.WriteString("\n## " + section.Title + "\n")
		if section.Note != "" {
			out.WriteString("\n" + section.Note + "\n")
		}
		out.WriteString(
			"\n| flag | variable | YAML key | default | meaning |\n|---|---|---|---|---|\n")
		for _, s := range section.Settings {
			fmt.Fprintf(&out, "| `%s` | `%s` | `%s` | %s | %s |\n", s.Flag(), s.variable(), s.Name, s,
				s.Help)
		}
	}

	path := filepath.Join("..", "..", "..", "docs", "reference", "configuration.md")
	if *update {
		if err := os.WriteFile(path, []byte(out.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != out.String() {
		t.Errorf("%s is out of date (%v); run this test with -update", path, err)
	}
}

// Every setting must be able to parse the text that the help shows as its default value.
func TestSettingsRoundTrip(t *testing.T) {
	seen := map[string]bool{}
	cfg := Default()
	for _, s := range cfg.Settings() {
		if err := s.Set(s.String()); err != nil {
			t.Errorf("the setting %s rejects its own default: %v", s.Name, err)
		}
		if seen[s.Name] || s.Help == "" {
			t.Errorf("the setting %s is defined twice or has no help text, want one definition with help", s.Name)
		}
		seen[s.Name] = true
	}
	cfg = Default()
	if err := cfg.DiskReserve.UnmarshalText([]byte("7%")); err != nil || cfg.DiskReserve.Share != 0.07 ||
		cfg.DiskReserve.String() != "7%" {
		t.Errorf("parsing a disk reserve of 7%% = %+v, %v, want a share of 0.07 that prints as 7%%", cfg.DiskReserve, err)
	}
}

// Boolean flags need no value, lists can be repeated, and the help shows the types of the others.
func TestFlagsAcceptBareBooleansAndRepeatedLists(t *testing.T) {
	cfg, err := loadConfig(t, "", nil, "--insecure-http", "--metrics-public", "--access-log=false", "--hostnames", "a",
		"--listen", "0.0.0.0:1",
		"--listen", "0.0.0.0:2", "--hostnames", "b,c")
	if err != nil {
		t.Fatal(err)
	}
	if !cfg.Access.InsecureHTTP || !cfg.Access.MetricsPublic || cfg.AccessLog || cfg.Listen != "0.0.0.0:2" ||
		len(cfg.Access.Hostnames) != 3 {
		t.Errorf("config = %+v, want the three booleans as given, the last --listen and three host names", cfg)
	}

	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	AddFlags(flags)
	help := flags.FlagUsages()
	for _, want := range []string{"--insecure-http  ", "--max-voters int  ", "--upload-ttl duration  ",
		"--join strings  ", "--replication-rate size  ", "--name string  "} {
		if !strings.Contains(help, want) {
			t.Errorf("the help text of the flags lacks %q, want each flag listed with its type", want)
		}
	}
}

func TestServiceDataDirComesFromFileUnlessVariablesAreSet(t *testing.T) {
	const example = "../../../deploy/pier.yaml"
	for _, c := range []struct{ file, variable, want string }{
		{example, "HOME=/root", "/var/lib/pier"}, {"absent.yaml", "HOME=/root", ""},
		{example, "PIER_DATA_DIR=data", ""}, {example, "PIER_CONFIG=", ""},
	} {
		if got := ServiceDataDir(c.file, []string{c.variable}); got != c.want {
			t.Errorf("ServiceDataDir(%s) with %s = %q, want %q", c.file, c.variable, got, c.want)
		}
	}
}

// The settings of a file keep their values when `pier init` writes them again.
func FuzzFile(f *testing.F) {
	const text = "---\nname: 設計\ndata_dir: /srv/new dir\nhostnames: [a.lan, b.lan]\nreplicas: 010\n---"
	for _, form := range saved.Forms(text) {
		f.Add(form.Data)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		values, err := FileValues(saved.Form{Data: data}.File(t, "pier.yaml"))
		if err != nil {
			return
		}

		cfg, err := values.Config()
		if err != nil {
			return
		}

		written, err := FileValues(saved.Form{Data: []byte(values.YAML())}.File(t, "pier.yaml"))
		again, _ := written.Config()
		if err != nil || !reflect.DeepEqual(again, cfg) {
			t.Errorf("the settings %q were read back as %q, %v", values, written, err)
		}
	})
}
