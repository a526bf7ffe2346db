package images

import (
	"encoding/json"
	"fmt"
	"net/url"

	"pier/fsm"
	"pier/internal/egress"
)

// OwnerLimits holds what administrators allow the owners of namespaces to do. The zero value is the default, and allows
// nothing. The limits can be tightened at any time, so check them when an object is used, not only when it is stored.
type OwnerLimits struct {
	// Public lets owners grant the pull permission to anonymous.
	Public bool `json:"public,omitempty"`
	// Hosts lists the hosts that the webhooks and trust rules of namespaces may name.
	Hosts egress.Hosts `json:"hosts,omitempty"`
}

// ReadOwnerLimits returns the current limits. It fails if they can't be read or decoded.
func ReadOwnerLimits(state *fsm.State) (OwnerLimits, error) {
	document, _, err := state.Document(fsm.KindLimits, fsm.OwnerLimitsName)
	if err != nil {
		return OwnerLimits{}, err
	}
	return DecodeOwnerLimits(document.Body)
}

// DecodeOwnerLimits decodes the stored limits. It returns the default for an empty body, and along with an error.
func DecodeOwnerLimits(body []byte) (OwnerLimits, error) {
	var limits OwnerLimits
	if len(body) == 0 {
		return limits, nil
	}

	if err := json.Unmarshal(body, &limits); err != nil {
		return OwnerLimits{}, fmt.Errorf("read the limits for owners: %w", err)
	}
	return limits, nil
}

// CheckURL returns an error unless a namespace's webhook or trust rule may name a URL. The error quotes only the host,
// because the rest of a URL can contain a secret.
func (l OwnerLimits) CheckURL(address string) error {
	if l.Hosts.Allows(address) {
		return nil
	}

	host := ""
	if u, err := url.Parse(address); err == nil {
		host = u.Host
	}
	return fmt.Errorf("the host %.255q is not allowed in namespaces; "+
		"an administrator can allow it with `pier access limits --allow-host`", host)
}
