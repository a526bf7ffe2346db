package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/wait"
)

func newSecret(o *controlOptions) *cobra.Command {
	return group(&cobra.Command{
		Use: "secret", Short: "Replace the secret that all nodes share, without downtime",
		Long: "Nodes need the secret to join the cluster. The keys for access tokens and the CA of --tls auto are\n" +
			"derived from it.\n\n" +
			"A rotation has three steps: all nodes accept the new secret, all use it, and all drop the old one.\n" +
			"Each step waits for every node.",
		Example: "  pier cluster secret rotate\n  pier cluster secret status",
	}, newRotateSecret(o),
		&cobra.Command{
			Use: "status", Short: "Show whether all nodes use the cluster's new secret", Args: cobra.NoArgs,
			Long:    "Exit code: 0 done, 3 waiting for a node, 1 no answer.",
			Example: "  pier cluster secret status\n  pier cluster secret status -o json",
			RunE: func(cmd *cobra.Command, _ []string) error {
				s, err := callAndPrint(cmd, o, client.GetSecretStatus, client.None{}, printSecretStatus)
				return exitUnless(len(s.Waiting) == 0, exitDegraded, err)
			},
		},
		&cobra.Command{
			Use: "drop", Short: "End the grace period of the old secret", Args: cobra.NoArgs,
			Long: "The old secret becomes invalid a few minutes after every node uses the new one, when the last access\n" +
				"tokens have expired. Then older logins end, and clients that trust only the old CA can't connect.",
			Example: "  pier cluster secret drop",
			RunE: runQuery(o, client.DropSecret, func(w io.Writer, s client.SecretStatus) {
				if !s.Rolled() {
					fmt.Fprintln(w, "the old secret becomes invalid a few minutes after every node uses the new one")
					return
				}
				printExpiry(w, s)
			}),
		},
	)
}

func newRotateSecret(o *controlOptions) *cobra.Command {
	grace := ""
	cmd := &cobra.Command{
		Use: "rotate", Short: "Create a new secret and use it on every node", Args: cobra.NoArgs,
		Long: "The old secret stays valid for the time of --grace, so that logins continue to work. With --tls\n" +
			"auto, run `pier ca install` on each client before that time ends. Existing invites become invalid at\n" +
			"once.\n\n" +
			"If the old secret may have leaked, an attacker can add nodes until it is dropped. So first block the\n" +
			"cluster port for all machines except the nodes. Then rotate with --grace 0. This ends all logins\n" +
			"after a few minutes.\n\n" +
			"The nodes finish the rotation even if you interrupt this command; `pier cluster secret status` shows\n" +
			"its progress.",
		Example: "  pier cluster secret rotate\n  pier cluster secret rotate --grace 7d\n" +
			"  pier cluster secret rotate --grace 0",
		RunE: func(cmd *cobra.Command, _ []string) error {
			r := client.RotateSecretRequest{Grace: grace}
			if _, err := r.GracePeriod(); err != nil {
				return usageError("%w", err)
			}
			s, err := client.RotateSecret.Do(cmd.Context(), o.client(), r)
			if err != nil {
				return err
			}
			if s, err = o.watchRotation(cmd, s); err != nil {
				return fmt.Errorf("the nodes continue the rotation, but this command can't follow it: %w", err)
			}
			return o.print(cmd, s, func(w io.Writer) {
				fmt.Fprintln(w, "every node uses the new secret; existing invites are invalid")
				printExpiry(w, s)
			})
		},
	}
	cmd.Flags().StringVar(&grace, "grace", "30d",
		"how long the old secret stays valid, such as 12h or 7d; 0 means a few minutes")
	return cmd
}

// watchRotation waits until every node uses the new secret. It prints the names of slow nodes.
func (o *controlOptions) watchRotation(cmd *cobra.Command, s client.SecretStatus) (client.SecretStatus, error) {
	printed, start := "", time.Now()
	for !s.Rolled() {
		if waiting := describeWaiting(s); waiting != "" && waiting != printed && time.Since(start) > 2*time.Second {
			printed = waiting
			fmt.Fprintln(cmd.ErrOrStderr(), waiting)
		}
		if err := wait.Sleep(cmd.Context(), 300*time.Millisecond); err != nil {
			return s, err
		}
		var err error
		if s, err = callAPI(cmd, o, client.GetSecretStatus, client.None{}); err != nil {
			return s, err
		}
	}
	return s, nil
}

// describeWaiting names the nodes that the current step waits for, or returns "".
func describeWaiting(s client.SecretStatus) string {
	if len(s.Waiting) == 0 {
		return ""
	}
	var b strings.Builder
	for _, n := range s.Nodes {
		if slices.Contains(s.Waiting, n.Name) {
			b.WriteString("waiting for " + n.Name)
			if n.Fault != "" {
				b.WriteString(": " + n.Fault)
			}
			b.WriteString("\n")
		}
	}
	b.WriteString("start these nodes; if one is lost, run `pier cluster remove NODE` and erase its disk")
	return b.String()
}

// shortestGrace is longer than the time for which nodes keep an old secret after `pier cluster secret drop`, which is a
// few minutes.
const shortestGrace = 10 * time.Minute

// printExpiry prints what changes when the old secrets expire.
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
		fmt.Fprintf(w, "the old secret %s is valid until %s%s\n", shortFingerprint(old.Fingerprint), localTime(old.Until), hint)
	}
	fmt.Fprintln(w, "after that, users with an older login must log in again")
	if s.CA != "" {
		fmt.Fprintf(w,
			"before that, run `pier ca install HOST:PORT` on every client; the new CA has the SHA-256 fingerprint\n"+
				"  %s\n", s.CA)
	}
}

func shortFingerprint(fingerprint string) string { return fingerprint[:min(8, len(fingerprint))] }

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
		line += " (started " + localTime(s.Begun) + ")"
	}
	fmt.Fprintln(w, line)
	if s.Step == "keep" {
		printExpiry(w, s)
	}
	fmt.Fprintln(w, "\nNODE\tUSES\tACCEPTS\tSTEP\tID")
	for _, n := range s.Nodes {
		uses, accepts, step := "?", "?", "done"
		if len(n.Secrets) > 0 {
			var others []string
			for _, f := range n.Secrets[1:] {
				others = append(others, shortFingerprint(f))
			}
			uses, accepts = shortFingerprint(n.Secrets[0]), cmp.Or(strings.Join(others, ","), "-")
		}
		if slices.Contains(s.Waiting, n.Name) {
			step = "waiting"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", n.Name, uses, accepts, step, n.ID)
	}
	if waiting := describeWaiting(s); waiting != "" {
		fmt.Fprintln(w, "\n"+waiting)
	}
}
