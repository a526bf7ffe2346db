package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
)

// passwordFlags let a command read a password.
type passwordFlags struct{ fromStdin bool }

func (p *passwordFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&p.fromStdin, "password-stdin", false, "read the password from standard input")
}

// read returns the password. Without a terminal, --password-stdin is required, so that other input isn't mistaken for a
// password.
func (p *passwordFlags) read(cmd *cobra.Command) (string, error) {
	if p.fromStdin {
		return firstLine(cmd.InOrStdin(), "the password")
	}
	return askPassword(cmd, "Password: ")
}

// readNew is like read, but asks twice at a terminal.
func (p *passwordFlags) readNew(cmd *cobra.Command) (string, error) {
	password, err := p.read(cmd)
	if err != nil || p.fromStdin {
		return password, err
	}
	again, err := askPassword(cmd, "Repeat the password: ")
	if err == nil && again != password {
		err = errors.New("the passwords differ; nothing was changed")
	}
	return password, err
}

func askPassword(cmd *cobra.Command, prompt string) (string, error) {
	in, ok := terminal(cmd)
	if !ok {
		return "", usageError("no terminal to ask for the password; add --password-stdin")
	}
	fmt.Fprint(cmd.ErrOrStderr(), prompt)
	typed, err := term.ReadPassword(int(in.Fd()))
	fmt.Fprintln(cmd.ErrOrStderr())
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	return string(typed), nil
}

// firstLine reads a secret. Commands don't take secrets as arguments, since the list of processes shows these.
func firstLine(in io.Reader, what string) (string, error) {
	line, err := bufio.NewReader(io.LimitReader(in, 64<<10)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", fmt.Errorf("read %s: %w", what, err)
	}
	return strings.TrimRight(line, "\r\n"), nil
}

// terminal returns standard input if it is a terminal.
func terminal(cmd *cobra.Command) (*os.File, bool) {
	in, ok := cmd.InOrStdin().(*os.File)
	return in, ok && term.IsTerminal(int(in.Fd()))
}

// ask reads exactly one line, without buffering, because a password may follow.
func ask(cmd *cobra.Command, in io.Reader, prompt string) (string, error) {
	fmt.Fprint(cmd.ErrOrStderr(), prompt)
	var line []byte
	for b := make([]byte, 1); len(line) < 4096; line = append(line, b[0]) {
		if _, err := io.ReadFull(in, b); err != nil {
			return "", fmt.Errorf("read the answer: %w", err)
		}
		if b[0] == '\n' {
			break
		}
	}
	return strings.TrimSpace(string(line)), nil
}

// confirmFlags let a command ask before it changes something.
type confirmFlags struct{ yes bool }

func (c *confirmFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&c.yes, "yes", "y", false, "don't ask")
}

// ask asks the user to confirm, unless --yes is set. Without a terminal, --yes is required.
func (c *confirmFlags) ask(cmd *cobra.Command, question string) error {
	if c.yes {
		return nil
	}
	in, ok := terminal(cmd)
	if !ok {
		return usageError("%s Add --yes to confirm", question)
	}
	answer, err := ask(cmd, in, question+" [y/N] ")
	if err == nil && !strings.HasPrefix(strings.ToLower(answer), "y") {
		err = errors.New("nothing was changed")
	}
	return err
}

// readSecret reads the first line of a file, or of standard input for -.
func readSecret(cmd *cobra.Command, file string) (string, error) {
	in := cmd.InOrStdin()
	switch file {
	case "":
		return "", nil
	case "-":
	default:
		f, err := os.Open(file)
		if err != nil {
			return "", err
		}
		defer func() { _ = f.Close() }()
		in = f
	}
	line, err := firstLine(in, "the secret")
	if err == nil && line == "" {
		err = errors.New("the secret is empty")
	}
	return line, err
}
