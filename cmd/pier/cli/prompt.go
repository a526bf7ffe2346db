package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"pier/internal/textfile"
)

// maxAnswerLength is the maximum number of bytes that a command reads in reply to a prompt.
const maxAnswerLength = 4096

// PasswordFlags holds the --password-stdin flag of commands that read a password.
type PasswordFlags struct{ FromStdin bool }

// Add defines the flags on a command.
func (p *PasswordFlags) Add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&p.FromStdin, "password-stdin", false, "read the password from standard input")
}

// Read returns the password. Without a terminal, --password-stdin is required, so that other input isn't mistaken for a
// password.
func (p *PasswordFlags) Read(cmd *cobra.Command) (string, error) {
	if !p.FromStdin {
		return AskPassword(cmd, "Password: ")
	}

	password, err := ReadSecret(cmd, "-")
	if errors.Is(err, textfile.ErrEmpty) {
		return "", UsageError("the password is empty; %s", checkVariables)
	}
	return password, err
}

// ReadNew reads a new password. It is like read, but prompts twice at a terminal to catch typing mistakes.
func (p *PasswordFlags) ReadNew(cmd *cobra.Command) (string, error) {
	password, err := p.Read(cmd)
	if err != nil || p.FromStdin {
		return password, err
	}

	again, err := AskPassword(cmd, "Repeat the password: ")
	if err != nil {
		return "", err
	}
	if again != password {
		return "", errors.New("the passwords differ; nothing was changed")
	}

	return password, nil
}

// AskPassword prompts for a password at the terminal, without echoing what the user types.
func AskPassword(cmd *cobra.Command, prompt string) (string, error) {
	in, ok := Terminal(cmd)
	if !ok {
		return "", UsageError("no terminal to ask for the password; add --password-stdin")
	}

	fmt.Fprint(cmd.ErrOrStderr(), prompt)
	typed, err := term.ReadPassword(int(in.Fd()))
	fmt.Fprintln(cmd.ErrOrStderr())
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}

	return string(typed), nil
}

// Terminal returns the command's standard input, and reports whether it is a terminal.
func Terminal(cmd *cobra.Command) (*os.File, bool) {
	in, ok := cmd.InOrStdin().(*os.File)
	return in, ok && term.IsTerminal(int(in.Fd()))
}

// Ask prints a prompt and returns the line that the user enters. It reads one byte at a time, because a buffer could
// swallow a password on the next line.
func Ask(cmd *cobra.Command, in io.Reader, prompt string) (string, error) {
	fmt.Fprint(cmd.ErrOrStderr(), prompt)

	var line []byte
	b := make([]byte, 1)
	for len(line) < maxAnswerLength {
		if _, err := io.ReadFull(in, b); err != nil {
			return "", fmt.Errorf("read the answer to the prompt: %w", err)
		}
		if b[0] == '\n' {
			break
		}

		line = append(line, b[0])
	}

	return strings.TrimSpace(string(line)), nil
}

// ReadRegistryPassword is like ReadSecret, but returns all lines, because Google's JSON keys have many. On a terminal,
// the password still ends with its first line.
func ReadRegistryPassword(cmd *cobra.Command, path string) (string, error) {
	if _, isTerminal := Terminal(cmd); path == "" || (isTerminal && path == "-") {
		return ReadSecret(cmd, path)
	}

	file, err := textfile.ReadArgument(path, cmd.InOrStdin(), textfile.MaxSecret)
	if err != nil {
		return "", err
	}
	return file.Secret()
}

// ReadSecret returns the secret on the first line of a file, or of standard input if path is "-". Commands read secrets
// this way, because arguments are visible in the process list. It returns "" if no file is named, and otherwise the
// errors of textfile.Secret.
func ReadSecret(cmd *cobra.Command, path string) (string, error) {
	switch path {
	case "":
		return "", nil
	case "-":
		return textfile.Secret(textfile.StandardInput, cmd.InOrStdin())
	}
	return textfile.ReadSecret(path)
}

// ReadInvite returns the invite token in a command-line argument, or reads it from standard input if the argument is -.
func ReadInvite(cmd *cobra.Command, arg string) (string, error) {
	if arg != "-" {
		return textfile.CleanSecret(arg)
	}

	if _, ok := Terminal(cmd); ok {
		fmt.Fprint(cmd.ErrOrStderr(), "Paste the invite: ")
	}

	return ReadSecret(cmd, "-")
}
