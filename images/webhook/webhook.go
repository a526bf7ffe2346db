package webhook

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"pier/fsm"
	"pier/internal/cafile"
	"pier/internal/egress"
	"pier/internal/model"
	"pier/internal/pattern"
)

// Webhook holds the settings of an HTTP endpoint that receives events. It is stored as JSON in the replicated state.
type Webhook struct {
	Name    string            `json:"name"`
	URL     string            `json:"url"` // may contain secrets in its path and query
	Format  string            `json:"format"`
	Secret  string            `json:"secret"`
	Headers map[string]string `json:"headers,omitempty"` // extra request headers, which override the default headers
	CA      string            `json:"ca,omitempty"`      // certificates (PEM) to trust besides those of the system
	// Registry is the URL by which receivers know this registry.
	Registry string `json:"registry"`
	fsm.EventFilter

	// Severity and InUse limit the events about new findings to those of at least that severity, and to the images that
	// are in use. Subscribed is when the webhook began to want such events.
	Severity   string    `json:"severity,omitempty"`
	InUse      bool      `json:"inUse,omitempty"`
	Subscribed time.Time `json:"subscribed,omitzero"`

	// Namespace is the namespace whose owners manage the webhook, or empty if it belongs to the administrators.
	Namespace pattern.Namespace `json:"namespace,omitempty"`
	// SecretMoved is true if Secret was set for another receiver. It may still sign requests, but must not be sent.
	SecretMoved bool `json:"secretMoved,omitempty"`

	// From is the sequence number of the event after which delivery starts. Epoch is a random value that changes
	// whenever From is set, which invalidates any Position that was saved earlier.
	From  uint64 `json:"from"`
	Epoch string `json:"epoch"`

	Paused bool `json:"-"`
	// PausedByRestore reports that a restore has paused the webhook, and that nobody has paused or resumed it since.
	PausedByRestore bool `json:"-"`
	// Generation is the log index of the last change, or 0 for a new webhook.
	Generation uint64 `json:"-"`
}

// secretPrefix marks a secret in the Standard Webhooks format, in which the prefix is followed by the key in base64.
const secretPrefix = "whsec_"

// NewWebhook returns a webhook with a random secret. WithDefaults fills in the other settings.
func NewWebhook(name string) Webhook {
	key := make([]byte, 24)
	_, _ = rand.Read(key) // rand.Read never fails.

	return Webhook{Name: name, Secret: secretPrefix + base64.StdEncoding.EncodeToString(key)}
}

// startAfter makes delivery start after the event with the given sequence number, regardless of any saved position.
func (w *Webhook) startAfter(sequence uint64) {
	w.From = sequence
	w.Epoch = rand.Text()
}

// Host returns the host and port of the URL. Only this part is safe to display, because the rest may contain secrets.
func (w Webhook) Host() string {
	if u, err := url.Parse(w.URL); err == nil {
		return u.Host
	}
	return ""
}

// destination identifies the server that gets the webhook's requests.
func (w Webhook) destination() string {
	scheme, _, _ := strings.Cut(w.URL, ":")
	return strings.ToLower(scheme + "://" + w.Host())
}

// SetReceiver changes the URL, the secret and the headers. A nil argument keeps the current value. Nobody may learn a
// stored credential by pointing the webhook at another server, so SetReceiver returns a *model.SettingError if kept
// headers would go there, and Check fails for as long as a kept secret would.
func (w *Webhook) SetReceiver(target, secret *string, headers *map[string]string) error {
	old := *w
	if target != nil {
		w.URL = *target
	}
	moves := old.URL != "" && w.destination() != old.destination()

	if headers != nil {
		w.Headers = *headers
	} else if moves && len(w.Headers) > 0 {
		return model.Blame("url",
			model.InvalidSetting("", "a new host needs the headers again; use `pier webhook set --header-file`"))
	}

	if secret != nil {
		w.Secret = *secret
		w.SecretMoved = false
	} else if moves {
		w.SecretMoved = true
	}

	return nil
}

// network returns the most internal class of addresses that the receiver may have. Private addresses are always
// allowed, but loopback addresses only if the URL contains such an address or "localhost".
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

// WithDefaults returns the webhook in the form in which it is stored: empty settings get their defaults, and the other
// settings are normalized. defaultRegistry is used if the webhook names no registry, and may be empty.
func (w Webhook) WithDefaults(defaultRegistry string) Webhook {
	w.Format = cmp.Or(w.Format, FormatCloudEvents)
	w.Severity = strings.ToLower(w.Severity)

	switch {
	case len(w.Types) > 0:
		w.Types = ExpandEventTypes(w.Types)
	case w.filtersFindings():
		w.Types = []string{fsm.EventVulnerable}
	default:
		w.Types = []string{fsm.EventPushed}
	}

	w.Registry = strings.TrimRight(cmp.Or(w.Registry, defaultRegistry), "/")
	if w.Registry != "" && !strings.Contains(w.Registry, "://") {
		w.Registry = "https://" + w.Registry
	}

	return w
}

// ExpandEventTypes converts the event types that a user has typed to those of package fsm. A name may have the prefix
// "pier.", as in CloudEvents, and "all" stands for every type. Unknown names are left for fsm.EventFilter.Check.
func ExpandEventTypes(names []string) []string {
	if slices.Contains(names, "all") {
		return fsm.EventTypes
	}

	var types []string
	for _, name := range names {
		types = append(types, strings.TrimPrefix(name, "pier."))
	}

	return types
}

// Check returns a *model.SettingError if a setting is invalid. The message never contains a secret. Registry may be
// empty, because only the node knows its default.
func (w Webhook) Check() error {
	if !validName.MatchString(w.Name) {
		return model.Blame("name",
			model.InvalidSetting("", "a webhook name must consist of up to 63 lower-case letters, digits, dots, - and _"))
	}

	if err := w.checkReceiver(); err != nil {
		return err
	}

	isUnknownToHarbor := func(name string) bool { return name != fsm.EventPushed && name != fsm.EventVulnerable }

	switch {
	case !slices.Contains(Formats, w.Format):
		return model.InvalidSetting("format", "%.40q is unknown; want one of %s", w.Format, strings.Join(Formats, ", "))
	case w.Format == FormatHarbor && slices.ContainsFunc(w.Types, isUnknownToHarbor):
		return model.InvalidSetting("types", "the harbor format sends only image.pushed and image.vulnerable")
	case w.Format == FormatHarbor && w.SecretMoved:
		return model.Blame("secret",
			model.InvalidSetting("", "the harbor format sends the secret itself, so a new host needs the secret again"))
	case w.Registry != "" && !isOrigin(w.Registry):
		return model.InvalidSetting("registry", "want the host that image names begin with, such as registry.lan:5000")
	}

	if err := w.EventFilter.Check(); err != nil {
		return &model.SettingError{Err: err}
	}

	return cmp.Or(w.checkFindings(), w.checkNamespace())
}

// checkReceiver checks the settings that say where requests go, and how they are authenticated.
func (w Webhook) checkReceiver() error {
	target, err := url.Parse(w.URL)

	switch {
	case err != nil || !isHTTP(target) || len(w.URL) > 4096:
		return model.Blame("url", model.InvalidSetting("", "a webhook needs a URL that begins with https:// or http://"))
	case w.network() == egress.Metadata:
		return model.Blame("url",
			model.InvalidSetting("", "%s is a link-local or metadata address, not a receiver", w.Host()))
	case w.Secret == "" || len(w.Secret) > 1024 || !httpguts.ValidHeaderFieldValue(w.Secret):
		return model.Blame("secret", model.InvalidSetting("", "the secret must be one line of at most 1,024 bytes"))
	}

	if err := cafile.Check(w.CA); err != nil {
		return &model.SettingError{Setting: "ca", Err: err}
	}

	for name, value := range w.Headers {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return model.InvalidSetting("headers", "want lines of the form NAME: VALUE")
		}
	}

	return nil
}

// isOrigin reports whether text is an HTTP URL with nothing but a scheme and a host.
func isOrigin(text string) bool {
	u, err := url.Parse(text)
	return err == nil && isHTTP(u) && text == u.Scheme+"://"+u.Host
}

func isHTTP(u *url.URL) bool {
	return (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != ""
}
