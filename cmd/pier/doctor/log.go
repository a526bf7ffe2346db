package doctor

import "pier/api/client"

// checkLog warns if the node has dropped log messages because it couldn't write them.
func (d *Doctor) checkLog() client.Finding {
	const check = client.LogCheck

	if n := d.LostLogLines(); n > 0 {
		return client.Warning(check,
			client.Textf("log lines lost since the node started: %d", n),
			"check the process or file that receives the node's standard error: it stalled, exited or was full")
	}

	return client.Fine(check, "the node's log is complete")
}
