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

// Config has the settings of a node, one field for each.
type Config struct {
	Name              string
	DataDir           string
	BlobDir           string
	Listen            string
	MirrorListen      string
	MetricsListen     string
	ClusterListen     string
	ClusterAdvertise  string
	Join              []string
	BootstrapExpect   int
	ClusterSecretFile string
	InitialSecretFile string
	Zone              string
	Voter             bool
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
	ReplicationRate   Size
	DiskReserve       Reserve
	UploadTTL         time.Duration
	BlobSource        string
	BlobSourceKey     string
	MaxInFlight       int
	ControlSocket     bool
	UI                bool
	Access            Access

	// Overrides has the values of the file that Load didn't apply.
	Overrides []Override

	file string // that Load has read, or ""

	// These tell an explicit 0 from a setting that was left out.
	replicasGiven, writeQuorumGiven bool
}

// ReplicationFlags returns the settings replicas and write-quorum, and whether each was given.
func (c Config) ReplicationFlags() model.ReplicationOptions {
	return model.ReplicationOptions{
		Replicas:    model.OptionalInt{Value: c.Replicas, Given: c.replicasGiven || c.Replicas != 0},
		WriteQuorum: model.OptionalInt{Value: c.WriteQuorum, Given: c.writeQuorumGiven || c.WriteQuorum != 0},
	}
}

// optionalInt is the field of a Setting that also notes whether it was given.
type optionalInt struct {
	value *int
	given *bool
}

func (o optionalInt) String() string { return strconv.Itoa(*o.value) }

// Override says that a variable or a flag has replaced a value of the settings file.
type Override struct {
	Key, Ignored string // the place in the file, and its value
	By, Value    string
}

// Access has the settings for HTTPS and logins.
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

// LetsEncrypt is the default of the setting acme-directory.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// Section is a group of settings in the help and in the reference.
type Section struct {
	Title    string
	Settings []Setting
	Note     string // in the reference only
}

// Setting is one setting of a Config. Its name is the key in the configuration file.
type Setting struct {
	Name  string
	field any // pointer to the value
	Help  string
}

// Flag returns the setting on the command line.
func (s Setting) Flag() string { return "--" + s.Name }

// variable returns the setting's name in the environment.
func (s Setting) variable() string {
	return "PIER_" + strings.ToUpper(strings.ReplaceAll(s.Name, "-", "_"))
}

// Type names the type of the value in the help.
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

// Set parses a value. Its error says what to write instead.
func (s Setting) Set(value string) error {
	var err error
	want := ""
	switch field := s.field.(type) {
	case *string:
		*field = value
	case *[]string:
		*field = strings.FieldsFunc(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	case *bool:
		*field, err = strconv.ParseBool(value)
		want = "true or false"
	case *int:
		*field, err = strconv.Atoi(value)
		want = "a whole number"
	case optionalInt:
		*field.given = true
		return Setting{field: field.value}.Set(value)
	case *time.Duration:
		*field, err = units.ParseDuration(value)
		return err
	case encoding.TextUnmarshaler:
		return field.UnmarshalText([]byte(value))
	}
	if err != nil {
		return errors.New("want " + want)
	}
	return nil
}

// String returns the value as Set accepts it.
func (s Setting) String() string {
	switch field := s.field.(type) {
	case *[]string:
		return strings.Join(*field, ",")
	case fmt.Stringer:
		return field.String()
	}
	return fmt.Sprint(reflect.ValueOf(s.field).Elem())
}

// Size is a number of bytes.
type Size int64

func (s *Size) String() string { return units.FormatSize(int64(*s)) }

// UnmarshalText parses a size such as 50MiB.
func (s *Size) UnmarshalText(text []byte) error {
	n, err := units.ParseSize(string(text))
	if err != nil {
		return err
	}
	*s = Size(n)
	return nil
}

// Capacity is the value of the setting capacity. The zero value stands for the disk's size less the reserve.
type Capacity struct {
	Bytes    int64
	Explicit bool
}

// IsCache reports whether the node holds no share of the blobs.
func (c Capacity) IsCache() bool { return c.Explicit && c.Bytes == 0 }

func (c *Capacity) String() string {
	if !c.Explicit {
		return "auto"
	}
	return units.FormatSize(c.Bytes)
}

// UnmarshalText parses auto, 0, or a size such as 2TiB.
func (c *Capacity) UnmarshalText(text []byte) error {
	if string(text) == "auto" {
		*c = Capacity{}
		return nil
	}
	var size Size
	// A small number probably lacks its unit, and would give the node almost no blobs.
	if size.UnmarshalText(text) != nil || size > 0 && size < 1e6 {
		return errors.New("want auto, 0 for a cache, or a size of at least 1MB, such as 2TiB")
	}
	*c = Capacity{Bytes: int64(size), Explicit: true}
	return nil
}

// Reserve is the value of the setting disk-reserve.
type Reserve disk.Reserve

func (r *Reserve) String() string {
	if r.Bytes > 0 {
		return units.FormatSize(r.Bytes)
	}
	return strconv.FormatFloat(r.Share*100, 'g', 6, 64) + "%"
}

// UnmarshalText parses a percentage such as 5% or a size such as 10GiB.
func (r *Reserve) UnmarshalText(text []byte) error {
	if share, ok := strings.CutSuffix(string(text), "%"); ok {
		n, err := strconv.ParseFloat(share, 64)
		if err != nil || !(n >= 0 && n <= 90) { // false for NaN, too
			return errors.New("want a percentage from 0% to 90%")
		}
		*r = Reserve{Share: n / 100}
		return nil
	}
	var size Size
	if size.UnmarshalText(text) != nil {
		return errors.New("want a percentage such as 5% or a size such as 10GiB")
	}
	*r = Reserve{Bytes: int64(size)}
	return nil
}

// FilesInDataDir returns the names in the data directory of the files that settings refer to, or of their folders.
func (c Config) FilesInDataDir() []string {
	var names []string
	dir, _ := filepath.Abs(c.DataDir) // without a working directory, no relative path works
	for _, file := range []string{
		c.BlobDir, c.ClusterSecretFile, c.BlobSource, c.BlobSourceKey, c.Access.TLSCert, c.Access.TLSKey,
		c.Access.TLSClientCA, c.Access.ACMECAFile, c.Access.AdminPasswordFile, c.InitialSecretFile, c.file,
	} {
		path, _ := filepath.Abs(file)
		if below, err := filepath.Rel(dir, path); file != "" && err == nil && filepath.IsLocal(below) {
			name, _, _ := strings.Cut(below, string(filepath.Separator))
			names = append(names, name)
		}
	}
	return names
}

// SecretFile returns the path of the cluster's secret.
func (c Config) SecretFile() string {
	return cmp.Or(c.ClusterSecretFile, filepath.Join(c.DataDir, datadir.SecretFile))
}
