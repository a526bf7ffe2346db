package cluster

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/wait"
)

func newSecret(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "secret",
		Short: "Rotate the secret that all nodes share, without downtime",
		Long: "Nodes need the secret to join the cluster. The keys for access tokens and the CA of --tls auto are\n" +
			"derived from it.\n\n" +
			"A rotation has three steps: all nodes accept the new secret, all use it, and all drop the old one.\n" +
			"Each step waits for every node.",
		Example: "  pier cluster secret rotate\n  pier cluster secret status",
	}

	return cli.Group(cmd, newRotateSecret(s), newSecretStatus(s), newDropSecret(s))
}

func newSecretStatus(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "status",
		Short:   "Show whether all nodes use the cluster's new secret",
		Long:    "The exit code is 3 while a rotation is waiting for a node, 1 if the request fails, and otherwise 0.",
		Example: "  pier cluster secret status\n  pier cluster secret status -o json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			status, err := s.CallAndPrint(client.GetSecretStatus, client.None{}, printSecretStatus)
			return cli.ExitUnless(len(status.Waiting) == 0, cli.ExitNo, err)
		},
	}
}

func newDropSecret(s *cli.Session) *cobra.Command {
	return s.AsksAbout(secretDropping, &cobra.Command{
		Use:   "drop",
		Short: "End the grace period of the old secret",
		Long: "The old secret becomes invalid a few minutes after every node has switched to the new one, when the\n" +
			"last access tokens have expired. Users who logged in before the rotation must then log in again, and\n" +
			"clients that trust only the old CA can no longer connect.",
		Example: "  pier cluster secret drop",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.DropSecret, printSecretDropped),
	})
}

func printSecretDropped(w io.Writer, s client.SecretStatus) {
	if !s.Rolled() {
		fmt.Fprintln(w, "the old secret becomes invalid a few minutes after every node uses the new one")
		return
	}

	printExpiry(w, s)
}

func newRotateSecret(s *cli.Session) *cobra.Command {
	var grace string

	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Create a new secret and use it on every node",
		Long: "The old secret stays valid for the --grace period, so that users stay logged in. With --tls auto,\n" +
			"run `pier setup` on each client before that period ends. Existing invites are revoked\n" +
			"immediately.\n\n" +
			"If the old secret may have leaked, an attacker can add nodes until it is dropped. In that case,\n" +
			"first block the cluster port for all machines except the nodes, and then rotate with --grace 0. All\n" +
			"users are logged out after a few minutes.\n\n" +
			"The nodes finish the rotation even if you interrupt this command; `pier cluster secret status` shows\n" +
			"its progress.",
		Example: "  pier cluster secret rotate\n  pier cluster secret rotate --grace 7d\n" +
			"  pier cluster secret rotate --grace 0",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return rotateSecret(s, client.RotateSecretRequest{Grace: grace})
		},
	}
	cmd.Flags().StringVar(&grace, "grace", "30d",
		"how long the old secret stays valid, such as 12h or 7d; 0 means a few minutes")

	return s.AsksAbout(secretRotation, cmd)
}

func rotateSecret(s *cli.Session, request client.RotateSecretRequest) error {
	if _, err := request.GracePeriod(); err != nil {
		return cli.UsageError("%w", err)
	}

	status, err := s.Call(client.RotateSecret, request)
	if err != nil {
		return err
	}

	status, err = watchRotation(s, status)
	if err != nil {
		return fmt.Errorf("the nodes continue the rotation, but this command can't show its progress: %w", err)
	}

	return s.Print(status, func(w io.Writer) {
		fmt.Fprintln(w, "every node uses the new secret; existing invites are invalid")
		printExpiry(w, status)
		fmt.Fprintln(w, "update your copies of the secret, such as a Kubernetes Secret; new snapshots need it at once")
	})
}

// watchRotation waits until every node uses the new secret, and returns the final status. If that takes more than a
// moment, it prints which nodes it is waiting for.
func watchRotation(s *cli.Session, status client.SecretStatus) (client.SecretStatus, error) {
	start := time.Now()
	lastNotice := ""

	for !status.Rolled() {
		notice := describeWaiting(status)
		isSlow := time.Since(start) > 2*time.Second
		if isSlow && notice != "" && notice != lastNotice {
			fmt.Fprintln(s.Cmd.ErrOrStderr(), notice)
			lastNotice = notice
		}

		if err := wait.Sleep(s.Context(), 300*time.Millisecond); err != nil {
			return status, err
		}

		var err error
		status, err = s.Call(client.GetSecretStatus, client.None{})
		if err != nil {
			return status, err
		}
	}

	return status, nil
}

// describeWaiting lists the nodes that hold up the current step of a secret rotation, or returns "" if none does.
func describeWaiting(s client.SecretStatus) string {
	if len(s.Waiting) == 0 {
		return ""
	}

	var b strings.Builder
	for _, n := range s.Nodes {
		if !slices.Contains(s.Waiting, n.Name) {
			continue
		}

		b.WriteString("waiting for " + n.Name)
		if n.Fault != "" {
			b.WriteString(": " + n.Fault)
		}
		b.WriteString("\n")
	}

	b.WriteString("start these nodes; if one is lost, run `pier cluster remove NODE` and erase its disk")
	return b.String()
}

// shortestGrace is the remaining grace period below which `pier cluster secret drop` isn't worth suggesting. The nodes
// keep the old secret for a few minutes even after that command.
const shortestGrace = 10 * time.Minute

// printExpiry prints when the old cluster secrets expire, and what users and clients must do about it.
func printExpiry(w io.Writer, s client.SecretStatus) {
	if len(s.Secrets) < 2 {
		return
	}

	for _, old := range s.Secrets[1:] {
		if old.Until.IsZero() {
			continue
		}

		hint := ""
		if time.Until(old.Until) > shortestGrace {
			hint = " (`pier cluster secret drop` ends it now)"
		}
		fmt.Fprintf(w, "the old secret %s is valid until %s%s\n",
			shortFingerprint(old.Fingerprint), cli.FormatTime(old.Until), hint)
	}

	fmt.Fprintln(w, "after that, users with an older login must log in again")
	if s.CA != "" {
		fmt.Fprintf(w,
			"before that, run `pier setup HOST:PORT` on every client; the new CA has the SHA-256 fingerprint\n"+
				"  %s\n", s.CA)
	}
}

func shortFingerprint(fingerprint string) string {
	return fingerprint[:min(8, len(fingerprint))]
}

// stepText describes a step of a secret rotation to the user.
func stepText(step string) string {
	return map[string]string{
		"":     "the secret was never replaced",
		"roll": "every node has the new secret; switching to it",
		"keep": "every node uses the new secret and accepts the old one",
		"done": "the secret was replaced, and the old one is invalid",
	}[step]
}

func printSecretStatus(w io.Writer, s client.SecretStatus) {
	line := stepText(s.Step)
	if !s.Begun.IsZero() {
		line += " (started " + cli.FormatTime(s.Begun) + ")"
	}
	fmt.Fprintln(w, line)

	if s.Step == "keep" {
		printExpiry(w, s)
	}

	fmt.Fprintln(w)
	cli.Header(w, "NODE\tUSES\tACCEPTS\tSTEP\tID", "ID")
	for _, n := range s.Nodes {
		step := "done"
		if slices.Contains(s.Waiting, n.Name) {
			step = "waiting"
		}

		uses, accepts := describeSecrets(n.Secrets)
		cli.Row(w, n.Name, uses, accepts, cli.State(step), n.ID)
	}

	if waiting := describeWaiting(s); waiting != "" {
		fmt.Fprintln(w, "\n"+waiting)
	}
}

// describeSecrets formats the fingerprints of a node's secrets. The node uses the first, and also accepts the others.
func describeSecrets(fingerprints []string) (uses, accepts string) {
	if len(fingerprints) == 0 {
		return "?", "?"
	}

	var others []string
	for _, fingerprint := range fingerprints[1:] {
		others = append(others, shortFingerprint(fingerprint))
	}

	return shortFingerprint(fingerprints[0]), cmp.Or(strings.Join(others, ","), "-")
}

const endOfOldSecret = "the old secret would expire within minutes: users would have to log in again, " +
	"and clients that trust only the old CA could no longer connect"

// secretRotation describes `pier cluster secret rotate`. A script that responds to a break-in with --grace 0 has asked
// for exactly this effect, and must not be held up.
func secretRotation(s *cli.Session, _ []string) (cli.Effect, error) {
	request := client.RotateSecretRequest{Grace: s.Cmd.Flag("grace").Value.String()}
	grace, err := request.GracePeriod()
	if err != nil {
		return cli.Effect{}, cli.UsageError("%w", err)
	}

	const summary = "all nodes would use a new secret, and existing invites would be revoked\n"
	changes := []cli.Change{{Action: "change", Kind: "cluster secret"}, {Action: "remove", Kind: "invites"}}
	if grace > 0 {
		return cli.Effect{Summary: summary + "the old secret would stay valid for " + request.Grace, Changes: changes}, nil
	}

	return cli.Effect{
		Summary:        summary + endOfOldSecret,
		Question:       cli.AskToContinue,
		OnlyAtTerminal: true,
		Changes:        append(changes, oldSecretRemoval),
	}, nil
}

var oldSecretRemoval = cli.Change{Action: "remove", Kind: "old cluster secret"}

func secretDropping(*cli.Session, []string) (cli.Effect, error) {
	return cli.Effect{Summary: endOfOldSecret, Question: cli.AskToContinue, Changes: []cli.Change{oldSecretRemoval}}, nil
}
