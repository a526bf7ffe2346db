package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"pier/cmd/pier/apply"
)

const (
	// MaxSecretInput is the maximum number of bytes that a command reads for a password or a token.
	MaxSecretInput = 64 << 10
	// maxAnswerLength is the maximum number of bytes that a command reads in reply to a prompt.
	maxAnswerLength = 4096
)

// PasswordFlags holds the --password-stdin flag of commands that read a password.
type PasswordFlags struct{ FromStdin bool }

// Add defines the flags on a command.
func (p *PasswordFlags) Add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&p.FromStdin, "password-stdin", false, "read the password from standard input")
}

// Read returns the password. Without a terminal, --password-stdin is required, so that other input isn't mistaken for a
// password.
func (p *PasswordFlags) Read(cmd *cobra.Command) (string, error) {
	if p.FromStdin {
		return FirstLine(cmd.InOrStdin(), "the password")
	}
	return AskPassword(cmd, "Password: ")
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

// FirstLine returns the first line of the input. Commands read secrets this way, because arguments are visible in the
// process list. description names the secret in error messages.
func FirstLine(in io.Reader, description string) (string, error) {
	line, err := bufio.NewReader(io.LimitReader(in, MaxSecretInput)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", fmt.Errorf("read %s: %w", description, err)
	}

	return strings.TrimRight(line, "\r\n"), nil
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

// ReadRegistryPassword is like ReadSecret, but returns all lines; see apply.ReadRegistryPassword. On a terminal, the
// password still ends with its first line.
func ReadRegistryPassword(cmd *cobra.Command, file string) (string, error) {
	if _, isTerminal := Terminal(cmd); isTerminal && file == "-" {
		return ReadSecret(cmd, file)
	}
	return readSecretWith(cmd, file, apply.ReadRegistryPassword)
}

// ReadSecret returns the first line of a file, or of standard input if file is "-". It returns "" if no file is named,
// and an error if the line is empty.
func ReadSecret(cmd *cobra.Command, file string) (string, error) {
	return readSecretWith(cmd, file, func(in io.Reader) (string, error) { return FirstLine(in, "the secret") })
}

func readSecretWith(cmd *cobra.Command, file string, read func(io.Reader) (string, error)) (string, error) {
	if file == "" {
		return "", nil
	}

	in := cmd.InOrStdin()
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", err
		}
		defer func() { _ = f.Close() }()
		in = f
	}

	secret, err := read(in)
	if err != nil {
		return "", err
	}
	if secret == "" {
		return "", errors.New("the secret is empty; put it on the first line of the file or of standard input")
	}

	return secret, nil
}

// ReadInvite returns the invite token in a command-line argument, or reads it from standard input if the argument is -.
func ReadInvite(cmd *cobra.Command, arg string) (string, error) {
	if arg != "-" {
		return arg, nil
	}

	if _, ok := Terminal(cmd); ok {
		fmt.Fprint(cmd.ErrOrStderr(), "Paste the invite: ")
	}

	return FirstLine(cmd.InOrStdin(), "the token")
}
