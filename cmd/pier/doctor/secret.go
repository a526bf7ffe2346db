package doctor

import (
	"cmp"
	"errors"
	"io/fs"
	"time"

	"pier/api/client"
)

// oldSecretWarning is how long before clients must trust a new CA its check warns.
const oldSecretWarning = 7 * 24 * time.Hour

func (d *Doctor) checkSecret() client.Finding {
	const check = "secret"
	path := d.Config.SecretFile()
	mode, err := modeOf(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return client.Problem(check,
			client.Textf("%s with the cluster secret is missing; the node can't rejoin after a restart", path),
			"copy the file from another node before you restart this one")
	case err != nil:
		return client.Problem(check,
			client.Textf("can't read the cluster secret: %s", err),
			"make the file readable for the user that runs pier")
	case mode&0o007 != 0:
		return client.Problem(check,
			client.Textf("every user of this machine can use the cluster secret: %s has mode %04o", path, mode),
			client.Textf("chmod o= %s, and `pier cluster secret rotate` if another user may have read it", path))
	}
	return client.Fine(check, "only its user can read the cluster secret")
}

// checkRotation checks this node's part of a secret rotation. Package admin checks once for the whole cluster which
// nodes the rotation waits for.
func (d *Doctor) checkRotation() client.Finding {
	const check = "secret-rotation"
	r, _, err := d.Cluster.Rotator().State()
	if err := cmp.Or(err, d.Cluster.Rotator().Fault()); err != nil {
		return client.Problem(check,
			client.Textf("the node can't take part in the secret rotation: %s", err),
			"check that the node can write the file of the cluster secret and reach the others; the rotation waits for it")
	}
	if r.Step == "" {
		return client.Finding{}
	}
	for _, s := range r.Secrets[1:] {
		end := time.UnixMilli(s.Until)
		if s.Until != 0 && time.Until(end) < oldSecretWarning && d.Certs.UsesCA() &&
			r.Keep > oldSecretWarning.Milliseconds() {
			return client.Warning(check,
				client.Textf("clients that trust only the old CA can't connect after %s", utc(end)),
				"run `pier ca install HOST:PORT` on all clients")
		}
	}
	return client.Fine(check, "the node has the current secrets")
}
