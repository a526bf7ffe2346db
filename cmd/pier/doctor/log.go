package doctor

import "pier/api/client"

// checkLog warns if the node has dropped log messages because it couldn't write them.
func (d *Doctor) checkLog() client.Finding {
	const check = "log"

	if n := d.LostLogLines(); n > 0 {
		return client.Warning(check,
			client.Textf("lines of the node's log lost since it started: %d", n),
			"check the program or the file that gets the node's standard error: it stalled, ended or was full")
	}

	return client.Fine(check, "the node's log is complete")
}
