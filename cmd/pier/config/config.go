package config

import (
	"cmp"
	"encoding"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode"

	"pier/cmd/pier/datadir"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/units"
)

// Config holds the settings of a node, with one field for each setting. See the Sections method for the name and
// meaning of each setting.
type Config struct {
	Name              string
	DataDir           string
	BlobDir           string
	Listen            string
	VirtualIP         string
	MirrorListen      string
	CredentialHelpers []string
	MetricsListen     string
	ClusterListen     string
	ClusterAdvertise  string
	Join              []string
	BootstrapExpect   int
	RequireInit       bool
	Maintenance       []string
	ClusterSecretFile string
	InitialSecretFile string
	Zone              string
	Voter             bool
	ServeStale        bool
	Capacity          Capacity
	Replicas          int
	WriteQuorum       int
	LogFormat         string
	LogLevel          string
	AccessLog         bool
	AuditPulls        bool
	RaftTimeout       time.Duration
	RepairDelay       time.Duration
	MaxVoters         int
	ReplicationRate   Rate
	DiskReserve       Reserve
	UploadTTL         time.Duration
	BlobSource        string
	BlobSourceKey     string
	MaxInFlight       int
	ShutdownDelay     time.Duration
	ShutdownTimeout   time.Duration
	ControlSocket     bool
	UI                bool
	Access            Access

	// Overrides lists the values in the configuration file that a flag or an environment variable replaced.
	Overrides []Override

	// file is the path of the configuration file that Load read. It is empty if there was none.
	file string

	// replicasGiven and writeQuorumGiven distinguish an explicit 0 from a setting that the user left out.
	replicasGiven, writeQuorumGiven bool
}

// ReplicationFlags returns the values of --replicas and --write-quorum, and whether the user specified each of them.
func (c Config) ReplicationFlags() model.ReplicationOptions {
	return model.ReplicationOptions{
		Replicas:    model.OptionalInt{Value: c.Replicas, Given: c.replicasGiven || c.Replicas != 0},
		WriteQuorum: model.OptionalInt{Value: c.WriteQuorum, Given: c.writeQuorumGiven || c.WriteQuorum != 0},
	}
}

// optionalInt points to an integer setting, and to the field that records whether the user specified it.
type optionalInt struct {
	value *int
	given *bool
}

func (o optionalInt) String() string { return strconv.Itoa(*o.value) }

// Override records that a flag or an environment variable replaced a value from the configuration file.
type Override struct {
	Key     string // where the file sets the value, as "FILE:LINE: KEY"
	Ignored string // the value in the file
	By      string // the name of the flag or variable that took precedence
	Value   string // the value that is in effect
}

// Access holds the settings for HTTPS and authentication.
type Access struct {
	TLS               string
	TLSCert, TLSKey   string
	TLSClientCA       string
	Hostnames         []string
	HTTPListen        string
	ACMEDirectory     string
	ACMEEmail         string
	ACMECAFile        string
	PublicURL         string
	TrustedProxies    []string
	InsecureHTTP      bool
	Open              bool
	AdminUser         string
	AdminPasswordFile string
	MetricsPublic     bool
	TokenTTL          time.Duration
	CORSOrigins       []string
}

// LetsEncrypt is the URL of Let's Encrypt's production directory, which is the default for --acme-directory.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// Section is a group of related settings, which appear under one heading in the help and in
// docs/reference/configuration.md.
type Section struct {
	Title    string
	Settings []Setting
	// Note is additional Markdown text for docs/reference/configuration.md. The help doesn't show it.
	Note string
}

// Setting describes one setting, and reads and writes its value in a Config.
type Setting struct {
	Name  string // the key in the configuration file, such as "data-dir"
	field any    // a pointer to the field of the Config, or an optionalInt
	Help  string
}

// Flag returns the setting's command-line flag, such as "--data-dir".
func (s Setting) Flag() string { return "--" + s.Name }

// variable returns the name of the setting's environment variable, such as "PIER_DATA_DIR".
func (s Setting) variable() string {
	return "PIER_" + strings.ToUpper(strings.ReplaceAll(s.Name, "-", "_"))
}

// Type returns the name that the help shows for the setting's type, such as "int", "duration" or "strings".
func (s Setting) Type() string {
	switch s.field.(type) {
	case *[]string:
		return "strings"
	case optionalInt:
		return "int"
	case *time.Duration:
		return "duration"
	case encoding.TextUnmarshaler:
		return "size"
	}

	return strings.TrimPrefix(fmt.Sprintf("%T", s.field), "*")
}

// Set parses value and stores it in the Config. The items of a list are separated by commas or white space. If the
// value is malformed, the error describes the expected format.
func (s Setting) Set(value string) error {
	var err error

	switch field := s.field.(type) {
	case *string:
		*field = value

	case *[]string:
		*field = strings.FieldsFunc(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })

	case *bool:
		*field, err = strconv.ParseBool(value)
		if err != nil {
			return errors.New("want true or false")
		}

	case *int:
		*field, err = strconv.Atoi(value)
		if err != nil {
			return errors.New("want a whole number")
		}

	case optionalInt:
		*field.given = true
		return Setting{field: field.value}.Set(value)

	case *time.Duration:
		*field, err = units.ParseDuration(value)
		return err

	case encoding.TextUnmarshaler:
		return field.UnmarshalText([]byte(value))
	}

	return nil
}

// String returns the setting's current value, in the format that Set accepts.
func (s Setting) String() string {
	switch field := s.field.(type) {
	case *[]string:
		return strings.Join(*field, ",")
	case fmt.Stringer:
		return field.String()
	}

	return fmt.Sprint(reflect.ValueOf(s.field).Elem())
}

// Rate is a limit in bytes per second, or 0 for none.
type Rate int64

// String formats the rate as a size with a unit.
func (r *Rate) String() string { return units.FormatExactSize(int64(*r)) }

// UnmarshalText parses a size such as "50MiB", or "unlimited". It returns the errors of units.ParseRate.
func (r *Rate) UnmarshalText(text []byte) error {
	n, err := units.ParseRate(string(text))
	if err != nil {
		return err
	}

	*r = Rate(n)
	return nil
}

// Capacity is the value of --capacity: a weight that determines the node's share of the blobs. The zero value means
// "auto", which is the size of the disk minus --disk-reserve. An explicit capacity of 0 bytes makes the node a cache
// node, which keeps only the blobs that its clients use.
type Capacity struct {
	Bytes    int64
	Explicit bool
}

// String returns "auto", or the explicit capacity with a unit.
func (c *Capacity) String() string {
	if !c.Explicit {
		return "auto"
	}
	return units.FormatExactSize(c.Bytes)
}

// UnmarshalText parses "auto", "0" or a size such as "2TiB". It fails for other text.
func (c *Capacity) UnmarshalText(text []byte) error {
	if string(text) == "auto" {
		*c = Capacity{}
		return nil
	}

	size, err := units.ParseSize(string(text))
	if errors.Is(err, units.ErrSize) {
		return errors.New("want auto, 0 for a cache node, or a size such as 2TiB")
	}
	if err != nil {
		return err
	}

	*c = Capacity{Bytes: size, Explicit: true}
	return nil
}

// Reserve is the value of --disk-reserve: the space to keep free, either in bytes or as a fraction of the disk.
type Reserve disk.Reserve

// String formats the reserve as a size or as a percentage, whichever was specified.
func (r *Reserve) String() string {
	if r.Bytes > 0 {
		return units.FormatExactSize(r.Bytes)
	}
	return strconv.FormatFloat(r.Share*100, 'g', 6, 64) + "%"
}

// UnmarshalText parses a percentage such as "5%" or a size such as "10GiB". It fails for other text, and for
// percentages above 90.
func (r *Reserve) UnmarshalText(text []byte) error {
	if number, ok := strings.CutSuffix(string(text), "%"); ok {
		percent, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
		inRange := percent >= 0 && percent <= 90 // This also excludes NaN, which ParseFloat accepts.
		if err != nil || !inRange {
			return errors.New("want a percentage from 0% to 90%, such as 2.5%")
		}

		*r = Reserve{Share: percent / 100}
		return nil
	}

	size, err := units.ParseSize(string(text))
	if errors.Is(err, units.ErrSize) {
		return errors.New("want a percentage such as 5% or a size such as 10GiB")
	}
	if err != nil {
		return err
	}

	*r = Reserve{Bytes: size}
	return nil
}

// FilesInDataDir returns the names of the data directory's top-level entries that appear in a configured path. For
// example, the result includes "tls" for --tls-cert DATA/tls/cert.pem. The node needs this list so that it doesn't
// mistake these entries for another program's files.
func (c Config) FilesInDataDir() []string {
	files := []string{
		c.BlobDir, c.ClusterSecretFile, c.BlobSource, c.BlobSourceKey, c.Access.TLSCert, c.Access.TLSKey,
		c.Access.TLSClientCA, c.Access.ACMECAFile, c.Access.AdminPasswordFile, c.InitialSecretFile, c.file,
	}

	// Abs fails only if there is no working directory, and then relative paths are unusable anyway.
	dataDir, _ := filepath.Abs(c.DataDir)

	var names []string
	for _, file := range files {
		if file == "" {
			continue
		}

		path, _ := filepath.Abs(file)
		relative, err := filepath.Rel(dataDir, path)
		if err != nil || !filepath.IsLocal(relative) {
			continue
		}

		name, _, _ := strings.Cut(relative, string(filepath.Separator))
		names = append(names, name)
	}

	return names
}

// SecretFile returns the path of the file that holds the cluster secret. The file is in the data directory unless
// --cluster-secret-file is set.
func (c Config) SecretFile() string {
	return cmp.Or(c.ClusterSecretFile, filepath.Join(c.DataDir, datadir.SecretFile))
}
