package doctor

import (
	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/fsm"
)

// Exposure returns the security problem of this node's access from other machines, and the remedy. Both are empty if
// there is no problem.
func Exposure(cfg config.Config, state *fsm.State) (problem, remedy string) {
	access, err := state.Access()
	closed := access.Mode != "" && access.IsClosed(cfg.StartsClosed())
	switch {
	case closed && access.Mode == fsm.AccessNew && cfg.Access.AdminUser == "":
		return "the registry is new and has no user, so this node refuses clients",
			"run `pier user add NAME`, or restart it with --open to let everyone push and delete. If it had data " +
				"before, check that the disk of its data directory is mounted"
	case !cfg.IsReachable() || err != nil || closed && (cfg.Access.Secure() || cfg.ListensOnLoopback()),
		closed && !cfg.Access.InsecureHTTP && len(cfg.Access.TrustedProxies) > 0: // others use an HTTPS proxy
		return "", ""
	case closed && !cfg.Access.InsecureHTTP:
		return "only clients on this machine can log in, because the registry has no TLS",
			"restart it with --tls auto to let others log in, or with --trusted-proxies if it is behind an HTTPS proxy"
	case closed:
		return "PASSWORDS ARE SENT UNENCRYPTED: insecure-http lets clients on other machines log in without TLS",
			"restart it with --tls auto"
	}
	return "THE REGISTRY IS OPEN: it has no users, so every client that reaches it can push and delete",
		"`pier user add` adds the first user and closes the registry; --listen 127.0.0.1:5000 refuses other " +
			"machines. In a container, the published ports decide which clients reach it"
}

func (d *Doctor) checkExposure() client.Finding {
	const check = "exposure"
	problem, remedy := Exposure(d.Config, d.State)
	if problem == "" {
		return client.Fine(check, "clients on other machines need TLS and a login")
	}
	return client.Warning(check, problem, remedy)
}
