package doctor

import "pier/api/client"

// checkStateVerified says so if the node is still checking its state file in the background.
func (d *Doctor) checkStateVerified() client.Finding {
	if d.State.Checked() {
		return client.Finding{}
	}

	return client.Fine("state", "the state file is being checked; backups and the removal of blobs wait for the result")
}
