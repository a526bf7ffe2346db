package webhook

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"pier/fsm"
	"pier/internal/egress"
)

// Webhook is a URL that events are sent to. The state stores it as JSON.
type Webhook struct {
	Name    string            `json:"name"`
	URL     string            `json:"url"` // its path and query can be secret
	Format  string            `json:"format"`
	Secret  string            `json:"secret"`
	Headers map[string]string `json:"headers,omitempty"` // they add to the usual ones, or replace them
	CA      string            `json:"ca,omitempty"`      // certificates (PEM) to trust besides those of the system
	// Registry is the URL by which receivers know this registry.
	Registry string `json:"registry"`
	fsm.EventFilter
	// Delivery begins after the event From. Epoch changes with From, so that an older position no longer counts.
	From  uint64 `json:"from"`
	Epoch string `json:"epoch"`

	Paused bool `json:"-"`
	// Generation is the log index of the last change, or 0 for a new webhook.
	Generation uint64 `json:"-"`
}

// secretPrefix marks a secret of Standard Webhooks. The key follows in base64.
const secretPrefix = "whsec_"

// NewWebhook returns a webhook for pushes, with a new secret.
func NewWebhook(name string) Webhook {
	key := make([]byte, 24)
	_, _ = rand.Read(key) // never fails
	return Webhook{
		Name: name, Format: FormatCloudEvents, Secret: secretPrefix + base64.StdEncoding.EncodeToString(key),
		EventFilter: fsm.EventFilter{Types: []string{fsm.EventPushed}},
	}
}

// Host returns the host and the port of the URL. It is the only part that may be shown.
func (w Webhook) Host() string {
	if u, err := url.Parse(w.URL); err == nil {
		return u.Host
	}
	return ""
}

// network returns how far inside the receiver may be. It may be on this machine only if the URL says so literally.
func (w Webhook) network() egress.Network {
	host := (&url.URL{Host: w.Host()}).Hostname()
	if addr, err := netip.ParseAddr(host); err == nil {
		return max(egress.NetworkOf(addr), egress.Private)
	}
	if host == "localhost" {
		return egress.Loopback
	}
	return egress.Private
}

var validName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)

// Check returns an error that names an invalid setting. It repeats no secret.
func (w Webhook) Check() error {
	target, err := url.Parse(w.URL)
	registry, registryErr := url.Parse(w.Registry)
	switch {
	case !validName.MatchString(w.Name):
		return errors.New("the name of a webhook has up to 63 small letters, digits, dots, - and _")
	case err != nil || !isHTTP(target) || len(w.URL) > 4096:
		return errors.New("want a URL that begins with https:// or http://")
	case w.network() == egress.Metadata:
		return fmt.Errorf("%s is a link-local or metadata address, not a receiver", w.Host())
	case !slices.Contains(Formats, w.Format):
		return fmt.Errorf("--format %.40q: want one of %s", w.Format, strings.Join(Formats, ", "))
	case w.Format == FormatHarbor && !slices.Equal(w.Types, []string{fsm.EventPushed}):
		return errors.New("the format harbor sends only pushes; leave out --type")
	case w.Registry == "":
		return errors.New("receivers need this registry's name; add --registry, such as registry.lan:5000")
	case registryErr != nil || !isHTTP(registry) || w.Registry != registry.Scheme+"://"+registry.Host:
		return errors.New("--registry: want the host in the names of images, such as registry.lan:5000")
	case w.Secret == "" || len(w.Secret) > 1024 || !httpguts.ValidHeaderFieldValue(w.Secret):
		return errors.New("the secret must be one line of at most 1,024 bytes")
	case w.CA != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(w.CA)):
		return errors.New("--ca: the file has no PEM certificate")
	}
	for name, value := range w.Headers {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return errors.New("--header-file: want lines of NAME: VALUE")
		}
	}
	return w.EventFilter.Check()
}

func isHTTP(u *url.URL) bool {
	return (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != ""
}
