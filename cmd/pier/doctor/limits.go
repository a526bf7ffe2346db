package doctor

import (
	"fmt"

	"pier/api/client"
)

// enoughFiles is the lowest limit on open files that lets a few hundred clients pull at the same time.
const enoughFiles = 4096

// checkLimits warns if the process's limit on open files is too low for a busy registry.
func (d *Doctor) checkLimits() client.Finding {
	const check = client.LimitsCheck

	r := d.Resources
	if r.Files > 0 && r.Files < enoughFiles {
		return client.Warning(check,
			client.Textf("the limit of %d open files allows only %d client connections", r.Files, r.Connections()),
			"raise it to 65536: LimitNOFILE in systemd, --ulimit nofile in Docker, or ulimit -n")
	}

	return client.Fine(check, fmt.Sprintf("memory and open files allow %d client connections", r.Connections()))
}
