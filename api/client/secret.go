package client

import (
	"fmt"
	"time"

	"pier/internal/units"
)

// DefaultGrace is how long the old secret is accepted after all nodes use the new one. It is the longest lifetime of a
// login.
const DefaultGrace = 30 * 24 * time.Hour

// RotateSecretRequest replaces the cluster's secret. Grace is how long the old secret is accepted after all nodes use
// the new one, such as 12h or 30d. Empty means DefaultGrace; 0 means as short as possible.
type RotateSecretRequest struct {
	Grace string `json:"grace,omitempty"`
}

// GracePeriod parses Grace.
func (r RotateSecretRequest) GracePeriod() (time.Duration, error) {
	switch r.Grace {
	case "":
		return DefaultGrace, nil
	case "0", "0s":
		return 0, nil
	}
	keep, err := units.ParsePositiveDuration(r.Grace)
	if err != nil {
		return 0, fmt.Errorf("grace %w, or 0 to drop the old secret as soon as possible", err)
	}
	return keep, nil
}

func (r RotateSecretRequest) target() string { return "grace=" + r.Grace }

// SecretStatus is the state of the last rotation. Step is roll while nodes switch to the new secret, keep while they
// still accept the old one, then done; it is empty before the first rotation. The first of Secrets is in use; the
// others are accepted.
type SecretStatus struct {
	Step    string          `json:"step,omitempty"`
	Begun   time.Time       `json:"begun,omitzero"`
	Secrets []ClusterSecret `json:"secrets"`
	Waiting []string        `json:"waiting"` // the nodes that the step waits for
	Nodes   []SecretNode    `json:"nodes"`
	// CA is the fingerprint of the CA that clients must trust; empty if the nodes don't use the cluster's CA.
	CA string `json:"ca,omitempty"`
}

// Rolled reports whether every node uses the newest secret.
func (s SecretStatus) Rolled() bool { return s.Step != "roll" }

// ClusterSecret identifies a secret. Until is when the nodes stop accepting it, once that is known.
type ClusterSecret struct {
	Fingerprint string    `json:"fingerprint"`
	Until       time.Time `json:"until,omitzero"`
}

// SecretNode is one node's progress: whether it has done the step, the secrets that it accepts, and its last error.
type SecretNode struct {
	ID      string   `json:"id"`
	Name    string   `json:"name"`
	Done    bool     `json:"done"`
	Secrets []string `json:"secrets"`
	Fault   string   `json:"fault,omitempty"`
}

var (
	// GetSecretStatus returns how far the rotation is.
	GetSecretStatus = Call[None, SecretStatus]{Path: "/cluster/secret/status", Read: true}
	// RotateSecret starts to replace the cluster's secret.
	RotateSecret = Call[RotateSecretRequest, SecretStatus]{
		Path: "/cluster/secret/rotate", Target: RotateSecretRequest.target,
	}
	// DropSecret makes the nodes refuse the old secrets as soon as possible.
	DropSecret = Call[None, SecretStatus]{Path: "/cluster/secret/drop"}
)
