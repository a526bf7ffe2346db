package audit

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"pier/api/client"
)

// tagsPerLine is how many deleted tags one line lists. Even with the longest tags, of 128 bytes, the line stays well
// below maxLine.
const tagsPerLine = 200

// RecordRetention logs that a retention policy has deleted tags from a repository. It spreads a long list of tags over
// several lines. Like Record, it never waits for the disk.
func (l *Log) RecordRetention(repo string, tags []string) {
	for batch := range slices.Chunk(tags, tagsPerLine) {
		line := client.AuditLine{
			Time:       time.Now().UTC(),
			Node:       l.cfg.Name,
			Kind:       "policy",
			Action:     client.ActionRetention,
			Status:     http.StatusOK,
			Repository: repo,
			Target:     repo + ":" + strings.Join(batch, ","),
		}
		l.add(line, true)
	}
}
