package scan

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"pier/api/client"
	"pier/images/report"
	"pier/internal/units"
)

const (
	// maxQuote is how many bytes of a scanner's standard error appear in an error message.
	maxQuote = 500
	// maxLog is how many bytes at the end of a scanner's standard error are searched for warnings.
	maxLog = 64 << 10
	// maxWarnings is how many different warnings are passed on in an hour.
	maxWarnings = 20
	// outputGrace is how long a scanner's children may keep its output open after it has exited.
	outputGrace = 5 * time.Second
)

// inherited holds patterns for the environment variables that a scanner receives. Credentials can have any name,
// especially in CI, so all other variables are withheld.
var inherited = []string{
	"PATH", "HOME", "USER", "LANG", "LC_*", "TZ", "XDG_*", "SSL_CERT_*", "GOMAXPROCS", "GOMEMLIMIT",
	"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy",
	"GRYPE_*", "SYFT_*", "TRIVY_*",
}

var errTooMuchOutput = fmt.Errorf("printed more than %s, which is the limit for a report",
	units.FormatSize(report.MaxSize))

// environment returns the variables of this process that are inherited, or named in extra.
func environment(extra []string) []string {
	return slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		isInherited := slices.ContainsFunc(inherited, func(pattern string) bool {
			matched, _ := path.Match(pattern, name)
			return matched
		})

		return !isInherited && !slices.Contains(extra, name)
	})
}

// runProgram runs a program, and returns its standard output. Afterwards, or as soon as ctx ends, it kills the
// program's whole process group. An error is phrased to follow the program's name.
func runProgram(ctx context.Context, env []string, onLog func(string), program string, args ...string) ([]byte, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	stdout := &limitedOutput{stop: stop}
	stderr := &lastOutput{}

	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = env
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.WaitDelay = outputGrace
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }

	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("can't be started: %w", err)
	}

	err := cmd.Wait()
	_ = cmd.Cancel() // This fails unless the program has left children behind.

	switch {
	case ctx.Err() != nil:
		return nil, &outputError{error: context.Cause(ctx), output: stderr.quote()}
	case err != nil && !errors.Is(err, exec.ErrWaitDelay):
		return nil, &outputError{error: fmt.Errorf("failed with %w", err), output: stderr.quote()}
	}

	onLog(string(stderr.data))
	return stdout.data, nil
}

// warningPattern captures the text of a warning, without the timestamp and the color of its label.
var warningPattern = regexp.MustCompile(`(?i)warn(?:ing)?\b\S*[ \t]+(.+)`)

// passOnWarnings shows the warnings in a scanner's log. Many apply to every image, so each is shown once an hour.
func (r *runner) passOnWarnings(target client.ScanTarget, log string) {
	if time.Since(r.warnedSince) > time.Hour {
		r.warned = map[string]bool{}
		r.warnedSince = time.Now()
	}

	for _, match := range warningPattern.FindAllStringSubmatch(log, -1) {
		text := fmt.Sprintf("%.*q", maxQuote, strings.Join(strings.Fields(match[1]), " "))
		if r.warned[text] || len(r.warned) == maxWarnings {
			continue
		}

		r.warned[text] = true
		if len(r.warned) == maxWarnings {
			text += "; further warnings are hidden for up to an hour"
		}
		r.Warn(fmt.Sprintf("%s@%s: %s says %s", target.Repository, target.Digest, r.Scanner.Name, text))
	}
}

// limitedOutput collects a program's output, and stops the program when the output is too large for a report.
type limitedOutput struct {
	data []byte
	stop context.CancelCauseFunc
}

func (o *limitedOutput) Write(p []byte) (int, error) {
	if len(o.data)+len(p) > report.MaxSize {
		o.stop(errTooMuchOutput)
		return 0, errTooMuchOutput
	}

	o.data = append(o.data, p...)
	return len(p), nil
}

// lastOutput keeps the end of a program's output, which usually says why the program has failed.
type lastOutput struct{ data []byte }

func (o *lastOutput) Write(p []byte) (int, error) {
	o.data = append(o.data, p...)
	o.data = slices.Delete(o.data, 0, max(0, len(o.data)-maxLog))
	return len(p), nil
}

// quote returns the end of the output in quotation marks, or "" if there was no output.
func (o *lastOutput) quote() string {
	end := o.data[max(0, len(o.data)-maxQuote):]
	line := strings.Join(strings.Fields(string(end)), " ")
	if line == "" {
		return ""
	}
	return fmt.Sprintf("%q", line)
}

// outputError is a scanner's failure together with what the scanner has printed. Its message leaves that output out,
// because it can contain secrets from the scanner's configuration.
type outputError struct {
	error
	output string // quoted, or empty
}

func (e *outputError) Unwrap() error { return e.error }

// privateReason describes a failure to the operator who runs the scan, including any output of the scanner.
func privateReason(err error) string {
	if failure, ok := errors.AsType[*outputError](err); ok && failure.output != "" {
		return err.Error() + "; its output: " + failure.output
	}
	return err.Error()
}
