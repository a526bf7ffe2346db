package robot

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// addCredentialFlags adds the flags with which a robot keeps the credentials that it had in another registry.
func addCredentialFlags(cmd *cobra.Command) {
	cmd.Flags().String("login", "", "second name to log in with, such as 'robot$team+ci' (administrators only)")
	cmd.Flags().String("secret-file", "", "file with an existing secret of at least 32 characters (administrators only)")
}

// readCredentialFlags returns the login and the secret. Each is nil if its flag is missing.
func readCredentialFlags(cmd *cobra.Command) (login, secret *string, err error) {
	if flag := cmd.Flag("login"); flag.Changed {
		login = new(flag.Value.String())
	}

	if flag := cmd.Flag("secret-file"); flag.Changed {
		text, err := cli.ReadSecret(cmd, flag.Value.String())
		return login, &text, err
	}
	return login, nil, nil
}

func printSecret(w io.Writer, s client.RobotSecret) {
	if s.Secret == "" {
		fmt.Fprintf(w, "added %[1]s without a secret; add a trust rule for its jobs (pier robot trust add %[1]s)\n", s.Name)
		return
	}
	fmt.Fprintln(w, s.Secret)
}
