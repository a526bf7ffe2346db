package audit

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"pier/api/client"
)

// tagsPerLine is how many tags of 128 bytes fit well into a line.
const tagsPerLine = 200

// RecordRetention writes that a retention policy has deleted tags.
func (l *Log) RecordRetention(repo string, tags []string) {
	for some := range slices.Chunk(tags, tagsPerLine) {
		l.add(client.AuditLine{
			Time: time.Now().UTC(), Node: l.cfg.Name, Kind: "policy", Action: client.ActionRetention,
			Status: http.StatusOK, Repository: repo, Target: repo + ":" + strings.Join(some, ","),
		}, true)
	}
}
