package client

import (
	"fmt"
	"time"

	"pier/internal/units"
)

// DefaultGrace is how long the old cluster secret stays valid by default, after all nodes have switched to the new one.
// It equals the maximum lifetime of a login session.
const DefaultGrace = 30 * 24 * time.Hour

// RotateSecretRequest starts a rotation of the cluster secret.
type RotateSecretRequest struct {
	// Grace is how long the old secret stays valid after all nodes have switched to the new one, such as `12h`. The
	// default is `30d`, and `0` drops the old secret as soon as possible.
	Grace string `json:"grace,omitempty" api:"nonempty"`
}

// GracePeriod returns Grace as a duration, or DefaultGrace if Grace is empty. Its error wraps that of
// units.ParseLifetime.
func (r RotateSecretRequest) GracePeriod() (time.Duration, error) {
	if r.Grace == "" {
		return DefaultGrace, nil
	}

	grace, err := units.ParseLifetime(r.Grace)
	if err != nil {
		return 0, fmt.Errorf("grace %q: %w, or 0 to drop the old secret as soon as possible", r.Grace, err)
	}
	return grace, nil
}

func (r RotateSecretRequest) target() string { return "grace=" + r.Grace }

// SecretStatus shows the progress of the latest rotation of the cluster secret.
type SecretStatus struct {
	// Step is `roll` while the nodes switch to the new secret, `keep` while they still accept the old one, and `done`
	// afterwards. It is omitted if the secret has never been rotated.
	Step string `json:"step,omitempty"`
	// Begun is when the rotation started.
	Begun time.Time `json:"begun,omitzero"`
	// Secrets lists the secret that is in use, followed by any others that the nodes accept.
	Secrets []ClusterSecret `json:"secrets"`
	// Waiting lists the nodes that haven't completed the current step.
	Waiting []string `json:"waiting"`
	// Nodes shows the progress of each node.
	Nodes []SecretNode `json:"nodes"`
	// CA is the fingerprint of the CA that clients must trust. It is omitted if the nodes don't use the cluster's own
	// CA.
	CA string `json:"ca,omitempty"`
}

// Rolled reports whether every node uses the newest secret.
func (s SecretStatus) Rolled() bool { return s.Step != "roll" }

// ClusterSecret describes one version of the cluster secret.
type ClusterSecret struct {
	// Fingerprint identifies the secret without revealing it.
	Fingerprint string `json:"fingerprint"`
	// Until is when the nodes will stop accepting the secret. It is omitted until that time is known.
	Until time.Time `json:"until,omitzero"`
}

// SecretNode shows one node's progress in a rotation of the cluster secret.
type SecretNode struct {
	// ID is the node's unique ID.
	ID string `json:"id"`
	// Name is the node's human-readable name.
	Name string `json:"name"`
	// Done is true if the node has completed the current step.
	Done bool `json:"done"`
	// Secrets lists the fingerprints of the secrets that the node accepts.
	Secrets []string `json:"secrets"`
	// Fault is the last error that the node encountered during the rotation.
	Fault string `json:"fault,omitempty"`
}

var (
	// GetSecretStatus returns the progress of the latest rotation of the cluster secret.
	GetSecretStatus = Call[None, SecretStatus]{Path: "/cluster/secret/status", Read: true}

	// RotateSecret starts replacing the cluster secret with a new one. This invalidates all unused invites.
	RotateSecret = Call[RotateSecretRequest, SecretStatus]{
		Path:   "/cluster/secret/rotate",
		Target: RotateSecretRequest.target,
	}

	// DropSecret ends a rotation's grace period early, so that the nodes reject old secrets as soon as possible.
	DropSecret = Call[None, SecretStatus]{Path: "/cluster/secret/drop"}
)
