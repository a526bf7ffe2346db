package node

import (
	"net"
	"net/http"
	"slices"
	"time"
)

// reportVirtualIP returns cluster.Stats.VirtualIPs for the value of the setting virtual-ip, which may be empty.
func reportVirtualIP(setting string) map[string]bool {
	if setting == "" {
		return map[string]bool{}
	}

	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}

	ip := net.ParseIP(setting)
	isHeld := slices.ContainsFunc(addresses, func(address net.Addr) bool {
		own, ok := address.(*net.IPNet)
		return ok && own.IP.Equal(ip)
	})
	return map[string]bool{ip.String(): isHeld}
}

// watchKeepalived wraps the control socket's handler, and records when keepalived last checked the node. Only the probe
// for pushes counts, because the node itself sends the other probe for systemd's watchdog.
func (p *parts) watchKeepalived(control http.Handler) http.Handler {
	p.keepalivedChecked.Store(new(time.Now()))

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" && r.URL.Query().Get("for") == "push" {
			p.keepalivedChecked.Store(new(time.Now()))
		}

		control.ServeHTTP(w, r)
	})
}

// keepalivedSilence returns for how long the control socket has been open without a check from keepalived.
func (p *parts) keepalivedSilence() time.Duration {
	checked := p.keepalivedChecked.Load()
	if checked == nil {
		return 0
	}

	return time.Since(*checked)
}
