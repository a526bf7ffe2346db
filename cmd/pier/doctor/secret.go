package doctor

import (
	"bytes"
	"cmp"
	"time"

	"pier/api/client"
	"pier/cluster/transport"
	"pier/internal/shell"
)

// oldSecretWarning is how far in advance checkRotation warns that an old cluster secret, and with it the old CA,
// expires.
const oldSecretWarning = 7 * 24 * time.Hour

// checkSecret checks that the cluster secret file isn't accessible to all users of the machine, and that a replacement
// for this node would start with the same secret.
func (d *Doctor) checkSecret() client.Finding {
	const check = client.SecretCheck

	path := d.Config.SecretFile()
	mode, err := modeOf(path)
	if err == nil && mode&0o007 != 0 {
		return client.Problem(check,
			client.Textf("every user of this machine can use the cluster secret: %s has mode %04o", path, mode),
			client.Textf("chmod o= %s, and `pier cluster secret rotate` if another user may have read it",
				shell.Quote(path)))
	}

	// The initial file is optional, and may have been deleted after the first start.
	initial, _ := transport.LoadSecrets(d.Config.InitialSecretFile)
	current, _ := transport.LoadSecrets(path)
	if len(initial) > 0 && len(current) > 0 && !bytes.Equal(initial[0], current[0]) {
		return client.Warning(check,
			client.Textf("initial-secret-file %s is outdated; new nodes need the current cluster secret",
				d.Config.InitialSecretFile),
			client.Textf("copy %s into that file, or into its Kubernetes Secret", path))
	}

	return client.Fine(check, "the cluster secret is not world-readable")
}

// checkRotation checks that this node can take part in a rotation of the cluster secret, and warns shortly before the
// old CA expires. Package admin separately reports which nodes a rotation is waiting for.
func (d *Doctor) checkRotation() client.Finding {
	const check = client.SecretRotationCheck

	rotation, _, stateErr := d.Cluster.Rotator().State()
	if err := cmp.Or(stateErr, d.Cluster.Rotator().Fault()); err != nil {
		return client.Problem(check,
			client.Textf("the node can't take part in the secret rotation: %s", err),
			"check that the node can write the cluster secret file and reach the other nodes; "+
				"the rotation waits for this node")
	}
	if rotation.Step == "" {
		return client.Finding{}
	}

	// Don't warn if the rotation keeps the old secret only briefly, because the warning would appear from the start.
	longTransition := rotation.Keep > oldSecretWarning.Milliseconds()

	for _, oldSecret := range rotation.Secrets[1:] {
		expiry := time.UnixMilli(oldSecret.Until)
		expiresSoon := oldSecret.Until != 0 && time.Until(expiry) < oldSecretWarning
		if expiresSoon && longTransition && d.Certs.UsesCA() {
			return client.Warning(check,
				client.Textf("clients that trust only the old CA can't connect after %s", utc(expiry)),
				"run `pier setup HOST:PORT` on all clients")
		}
	}

	return client.Fine(check, "the node has the current secrets")
}
