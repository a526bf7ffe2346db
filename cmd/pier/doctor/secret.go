package doctor

import (
	"cmp"
	"errors"
	"fmt"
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
		return client.Problem(check, path+" with the cluster secret is missing; the node can't rejoin after a restart",
			"copy the file from another node before you restart this one")
	case err != nil:
		return client.Problem(check, "can't read the cluster secret: "+err.Error(),
			"make the file readable for the user that runs pier")
	case mode&0o007 != 0:
		return client.Problem(check,
			fmt.Sprintf("every user of this machine can use the cluster secret: %s has mode %04o", path, mode),
			"chmod o= "+path+", and `pier cluster secret rotate` if another user may have read it")
	}
	return client.Fine(check, "only its user can read the cluster secret")
}

// checkRotation checks this node's part of a secret rotation. Package admin checks once for the whole cluster which
// nodes the rotation waits for.
func (d *Doctor) checkRotation() client.Finding {
	const check = "secret-rotation"
	r, _, err := d.Cluster.Rotator().State()
	if err := cmp.Or(err, d.Cluster.Rotator().Fault()); err != nil {
		return client.Problem(check, "the node can't take part in the secret rotation: "+err.Error(),
			"check that the node can write the file of the cluster secret and reach the others; the rotation waits for it")
	}
	if r.Step == "" {
		return client.Finding{}
	}
	for _, s := range r.Secrets[1:] {
		end := time.UnixMilli(s.Until)
		if s.Until != 0 && time.Until(end) < oldSecretWarning && d.Certs.UsesCA() &&
			r.Keep > oldSecretWarning.Milliseconds() {
			return client.Warning(check, "clients that trust only the old CA can't connect after "+utc(end),
				"run `pier ca install HOST:PORT` on all clients")
		}
	}
	return client.Fine(check, "the node has the current secrets")
}
