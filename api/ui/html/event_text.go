package html

import (
	"cmp"
	"strings"

	"pier/api/client"
)

// EventOf converts a single audit log line into an event.
func EventOf(line client.AuditLine) Event {
	tags, digest, inTarget := line.Images()
	event := Event{
		Time:       line.Time,
		Who:        cmp.Or(line.Principal, line.Address, line.Kind, "anonymous"),
		Repository: line.Repository,
		Tags:       tags,
		Digest:     digest,
		Target:     cmp.Or(line.Target, line.Claimed),
		Action:     line.Action,
		Status:     line.Status,
		Times:      1,
		Address:    line.Address,
		Node:       line.Node,
		Operator:   line.Kind == "operator",
		Restored:   line.Restored,
		Incomplete: line.Incomplete,
	}

	if inTarget {
		event.Target = ""
	}

	if line.Kind == "node" {
		event.Who = line.Node
	}
	return event
}

// Text returns the English sentence of the Activity page without markup, for `pier audit ls`. Nothing in it is escaped.
func (e Event) Text() string {
	// The Activity page leaves out the uploads of layers, so they have no wording of their own.
	if e.Action == "POST uploads" || e.Action == "PUT upload" {
		e.Action = "push"
	}

	image := e.Repository + "@" + Short(e.Digest)
	if len(e.Tags) > 0 {
		image = e.Repository + ":" + strings.Join(e.Tags, ", ")
	}

	values := map[string]string{
		"who": e.Who, "image": image, "tags": image, "digest": Short(e.Digest),
		"repository": e.Repository, "node": e.Node, "action": e.Action,
	}

	pieces := e.sentence(&locale{})
	for i := 1; i < len(pieces); i += 2 {
		switch piece := pieces[i]; piece[0] {
		case '=':
			pieces[i] = piece[1:]
		case '+':
			pieces[i] = " (" + piece[1:] + ")"
		default:
			pieces[i] = values[piece]
		}
	}

	if e.Incomplete {
		pieces = append(pieces, " (failed partway)")
	}
	return strings.Join(pieces, "")
}
