package provision

import (
	"maps"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"pier/cmd/pier/config"
)

// values parses settings of the form "NAME=VALUE NAME=VALUE".
func values(text string) config.Values {
	result := config.Values{}
	for field := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(field, "=")
		result[name] = value
	}

	return result
}

func TestJoiningNodeInheritsSharedSettings(t *testing.T) {
	const acme = "tls=acme acme-email=ops@example.org listen=:443"

	for _, test := range []struct{ given, cluster, want string }{
		{"", acme, acme},
		{"tls=auto listen=:5000", acme, "tls=auto listen=:5000"},
		{"tls-cert=/own.crt", "tls=auto", "tls-cert=/own.crt"},
		{"", "tls= ui=true", ""},
		{"", "data-dir=/etc open=true from-the-future=1", ""},
	} {
		got := values(test.given)
		if err := inherit(got, values(test.cluster)); err != nil || !maps.Equal(got, values(test.want)) {
			t.Errorf("inheriting %q with %q given = %v, %v, want %q", test.cluster, test.given, got, err, test.want)
		}
	}

	for _, setting := range []string{"tls-cert=/missing.crt", "metrics-listen=10.0.0.1:9500", "credential-helper=a=b"} {
		wantError(t, inherit(config.Values{}, values(setting)), "the value for this machine")
	}
}

func TestChooseAddressPicksLikelyOrOnlyRoutableIP(t *testing.T) {
	parse := func(text string) (ips []net.IP) {
		for field := range strings.FieldsSeq(text) {
			ips = append(ips, net.ParseIP(field))
		}
		return ips
	}

	for _, test := range []struct{ own, likely, want string }{
		{"127.0.1.1 172.17.0.1 10.0.0.5", "127.0.1.1 10.0.0.5", "10.0.0.5"},
		{"127.0.0.1 fe80::1 10.0.0.5", "10.0.0.9", "10.0.0.5"},
		{"172.17.0.1 10.0.0.5", "", ""},
		{"127.0.0.1", "127.0.0.1", ""},
	} {
		got, err := chooseAddress(parse(test.own), parse(test.likely))
		if !got.Equal(net.ParseIP(test.want)) || (err != nil) != (test.want == "") {
			t.Errorf("chooseAddress(%q, %q) = %v, %v, want %q", test.own, test.likely, got, err, test.want)
		}
	}
}

func TestFileKeepsExactValues(t *testing.T) {
	path := filepath.Join(t.TempDir(), "etc", "pier.yaml")
	want := values("name=null tls= listen=[::]:443 cors-origins=* hostnames=a,::1 join= capacity=1234567890 voter=false")
	must(t, configFile{path: path}.replace(want))

	got, err := readConfigFile(path)
	if err != nil || got.isEdited || !maps.Equal(got.values, want) {
		t.Errorf("readConfigFile = %+v, %v, want an unedited file with %v", got, err, want)
	}
}

func TestDirectoryOutsideSystemdWritablePathsIsRefused(t *testing.T) {
	var service Service
	service.readProperties("ReadWritePaths=/mnt -/srv/pier\nLoadState=loaded\n")

	must(t, service.checkDirectories(config.Config{DataDir: DataDir, BlobDir: "/srv/pier/blobs"}))
	wantError(t, service.checkDirectories(config.Config{DataDir: "/srv/pier2"}), "ReadWritePaths=/srv/pier2")
}
