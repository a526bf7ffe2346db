package doctor

import (
	"fmt"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/fsm"
)

// Exposure checks how clients on other machines can access the node. It reports a registry that is open to everyone,
// that accepts passwords without TLS, or that those clients can't log in to at all.
//
// Exposure returns a description of the problem and a remedy, or two empty strings if there is nothing to report.
func Exposure(cfg config.Config, state *fsm.State) (problem, remedy string) {
	access, err := state.Access()
	if err != nil || access.Mode == "" {
		return "", "" // A node refuses all clients while it doesn't know the access rules.
	}

	requiresLogin := access.RequiresAuthentication(cfg.StartsClosed())
	if requiresLogin && access.Mode == fsm.AccessNew && cfg.Access.AdminUser == "" {
		return "the registry is new and has no user, so this node refuses clients",
			fmt.Sprintf("run `%s`, or restart it with --open (PIER_OPEN=true) to let everyone push and delete. "+
				"If it had data before, check that the disk of its data directory is mounted", config.FirstUserCommand())
	}

	if !cfg.IsReachable() {
		return "", ""
	}

	switch {
	case !requiresLogin:
		return "THE REGISTRY IS OPEN: it has no users, so every client that reaches it can push and delete",
			"`pier user add` adds the first user and turns on authentication; " +
				"--listen 127.0.0.1:5000 refuses other machines. In a container, " +
				"the published ports decide which clients reach it"

	case cfg.Access.Secure() || cfg.ListensOnLoopback():
		return "", ""

	case cfg.Access.InsecureHTTP:
		return "PASSWORDS ARE SENT UNENCRYPTED: insecure-http lets clients on other machines log in without TLS",
			"restart it with --tls auto"

	case len(cfg.Access.TrustedProxies) > 0:
		return "", "" // Clients on other machines log in through a proxy that terminates TLS.

	default:
		return "only clients on this machine can log in, because the registry has no TLS",
			"restart it with --tls auto (PIER_TLS=auto) to let others log in, " +
				"or with --trusted-proxies if it is behind an HTTPS proxy"
	}
}

func (d *Doctor) checkExposure() client.Finding {
	const check = client.ExposureCheck

	access, err := d.State.Access()
	if err != nil || access.Mode == "" {
		return client.Fine(check, "the registry is closed until this node has the cluster's access rules")
	}

	problem, remedy := Exposure(d.Config, d.State)
	if problem != "" {
		return client.Warning(check, problem, remedy)
	}

	return client.Fine(check, "clients on other machines need TLS and a login")
}
