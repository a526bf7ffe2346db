package doctor

import (
	"time"

	"pier/api/client"
)

// maxKeepalivedSilence is how long a node may go without the check that keepalived runs every second.
const maxKeepalivedSilence = 20 * time.Second

// checkKeepalived warns if the node shares a virtual IP address, but keepalived isn't running or doesn't find the node.
func (d *Doctor) checkKeepalived() client.Finding {
	if d.Config.VirtualIP == "" || d.KeepalivedSilence() <= maxKeepalivedSilence {
		return client.Finding{}
	}

	return client.Warning(client.KeepalivedCheck,
		client.Textf("keepalived isn't checking this node, so the virtual IP address %s may not fail over",
			d.Config.VirtualIP),
		"run `pier init` on this node to update and start keepalived; `journalctl -u keepalived` shows its log")
}
