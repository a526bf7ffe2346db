package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/wait"
)

// pollInterval is how often a waiting command polls the cluster.
const pollInterval = time.Second

// waitNotice tells the user what a command is waiting for. The first message is printed immediately. Later messages are
// printed at most once per noticeInterval, and only if they differ from the previous message.
type waitNotice struct {
	to    io.Writer
	last  string
	shown time.Time
}

const noticeInterval = 5 * time.Second

func (n *waitNotice) show(text string) {
	if text == "" || text == n.last || time.Since(n.shown) < noticeInterval {
		return
	}

	n.last = text
	n.shown = time.Now()
	fmt.Fprintln(n.to, text)
}

// depart makes an API call that drains or removes a node, and prints the outcome. While the call is running, depart
// shows on standard error what the cluster is waiting for.
func depart[In any](
	s *cli.Session, c client.Call[In, client.None], request In, outcome string,
) error {
	notice := waitNotice{to: s.Cmd.ErrOrStderr()}
	api := s.Client()

	stopWatching := wait.InBackground(s.Context(), func(ctx context.Context) {
		wait.Every(ctx, pollInterval, func() {
			// A failed poll can be ignored, because the main call below reports any real failure.
			status, _ := client.GetStatus.Do(ctx, api, client.None{})
			notice.show(strings.Join(describeWaits(status), "\n"))
		})
	})

	result, err := s.Call(c, request)
	stopWatching()
	if err != nil {
		return cli.OrInterrupted(s.Cmd, err, "the change is undone unless it was already complete, "+
			"or the node is out of contact; check with `pier cluster status`")
	}

	return s.Print(result, func(w io.Writer) { fmt.Fprintln(w, outcome) })
}

// describeWaits says what each node is waiting for, with one sentence per node that is draining, leaving or being
// removed.
func describeWaits(status client.Status) []string {
	var lines []string
	for _, n := range status.Nodes {
		if n.WaitingFor != "" {
			lines = append(lines, cmp.Or(n.Name, n.ID)+" is waiting for "+n.WaitingFor)
		}
	}

	return lines
}
