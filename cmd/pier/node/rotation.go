package node

import (
	"cmp"
	"context"
	"net/http"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/cluster/transport"
	"pier/fsm"
)

// useSecrets derives the token keys and the CA of --tls auto from the cluster's secrets.
func (p *parts) useSecrets(secrets transport.Secrets) error {
	keys, err := auth.NewKeys(secrets.TokenSeeds())
	if err != nil {
		return err
	}
	if err := p.tls.setSeeds(secrets.AuthoritySeeds()); err != nil {
		return err
	}
	p.keys.Store(keys) // forgets the tokens that were verified with older keys
	if c, ok := p.tls.certs.(interface{ Refresh() }); ok {
		c.Refresh()
	}
	return nil
}

func (c *control) SecretStatus(ctx context.Context) (client.SecretStatus, error) {
	s, err := c.cluster.Rotator().Status(ctx)
	if err != nil {
		return client.SecretStatus{}, err
	}
	out := client.SecretStatus{
		Step: s.Step, Begun: fsm.FromMillis(s.Begun),
		Secrets: []client.ClusterSecret{}, Waiting: []string{}, Nodes: []client.SecretNode{},
	}
	for _, w := range s.Secrets {
		out.Secrets = append(out.Secrets, client.ClusterSecret{
			Fingerprint: w.Fingerprint, Until: fsm.FromMillis(w.Until),
		})
	}
	for _, m := range s.Nodes {
		name := cmp.Or(m.Name, string(m.ID))
		if s.Waits && !m.Done {
			out.Waiting = append(out.Waiting, name)
		}
		out.Nodes = append(out.Nodes, client.SecretNode{ID: string(m.ID), Name: name, Done: m.Done,
			Secrets: append([]string{}, m.Secrets...), Fault: m.Fault})
	}
	if ca, err := c.tls.ca(); err == nil && c.cfg.Access.TLS == tlsAuto {
		out.CA = ca.Fingerprint()
	}
	return out, nil
}

// RotateSecret starts a rotation. It continues after the call.
func (c *control) RotateSecret(ctx context.Context, r client.RotateSecretRequest) (client.SecretStatus, error) {
	grace, err := r.GracePeriod()
	if err != nil {
		return client.SecretStatus{}, refuse(http.StatusBadRequest, apierr.Invalid, err)
	}
	if err := c.cluster.Rotator().Rotate(ctx, grace); err != nil {
		return client.SecretStatus{}, clusterError(err)
	}
	return c.SecretStatus(ctx)
}

// DropSecret makes the old secrets invalid as soon as their access tokens have expired.
func (c *control) DropSecret(ctx context.Context) (client.SecretStatus, error) {
	if err := c.cluster.Rotator().Drop(ctx); err != nil {
		return client.SecretStatus{}, clusterError(err)
	}
	return c.SecretStatus(ctx)
}
