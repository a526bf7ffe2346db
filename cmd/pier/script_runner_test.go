package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sys/unix"

	"pier/test/kit/tier"
)

// Starting a process costs many times as much as a typical command, and the scripts have over a thousand commands. The
// script command `pier` therefore sends its arguments to a runner: a child process that executes the commands of one
// script in turn. The test process can't do that itself, because each script has its own directory and environment.
//
// With `exec pier`, a command gets a process of its own. It needs one to run in the background, or on a terminal.

// runnerArgument makes the test binary act as a runner.
const runnerArgument = "run-script-commands"

// invocation is a request to a runner, which responds with the command's exit code.
type invocation struct {
	Args        []string
	Environment []string
	Dir         string
	Stdin       []byte
}

// runner is the test's side of a runner.
type runner struct {
	t testscript.T
	// process is nil until the script's first command.
	process             *exec.Cmd
	requests, responses *os.File
	// stdout and stderr read the files to which the process appends its output.
	stdout, stderr *os.File
}

// runnerKey is the key of a script's *runner among its values.
type runnerKey struct{}

// runPier implements the script command `pier ARGS…`. Negated with !, it expects a failure.
func runPier(ts *testscript.TestScript, wantsFailure bool, args []string) {
	code := invoke(ts, args)

	switch {
	case wantsFailure && code == 0:
		ts.Fatalf("pier succeeded, want a failure")
	case !wantsFailure && code != 0:
		ts.Fatalf("pier's exit code = %d, want 0", code)
	}
}

// invoke runs pier for a script, leaves its output for the script's next commands, and returns its exit code.
//
// The long tier starts a process for each command, to show that no script depends on what an earlier command has left
// in the runner's memory.
func invoke(ts *testscript.TestScript, args []string) (code int) {
	if tier.IsLong() {
		err := ts.Exec("pier", args...)
		if exit, failed := errors.AsType[*exec.ExitError](err); failed {
			return exit.ExitCode()
		}

		ts.Check(err)
		return 0
	}

	request := newInvocation(ts, args)
	r := ts.Value(runnerKey{}).(*runner)
	if r.process == nil {
		r.start(ts, request.Environment)
	}

	ts.Check(json.NewEncoder(r.requests).Encode(request))
	_, responseErr := fmt.Fscanln(r.responses, &code)

	_, stdoutErr := io.Copy(ts.Stdout(), r.stdout)
	_, stderrErr := io.Copy(ts.Stderr(), r.stderr)
	ts.Check(errors.Join(responseErr, stdoutErr, stderrErr))

	return code
}

// newInvocation returns a command with the script's directory and environment, and takes the input that the script has
// provided with `stdin`. It reads private fields, because testscript v1.16.0 has no methods for the last two.
func newInvocation(ts *testscript.TestScript, args []string) invocation {
	fields := reflect.ValueOf(ts).Elem()
	request := invocation{Args: args, Dir: ts.MkAbs("."), Stdin: []byte(fields.FieldByName("stdin").String())}
	for _, variable := range fields.FieldByName("env").Seq2() {
		request.Environment = append(request.Environment, variable.String())
	}

	if len(request.Stdin) > 0 {
		ts.Check(ts.Exec("true")) // Only running a program makes testscript forget the input.
	}
	return request
}

// start starts the runner's process, which ends with the script.
func (r *runner) start(ts *testscript.TestScript, environment []string) {
	requests, requestWriter, err := os.Pipe()
	ts.Check(err)
	defer requests.Close()

	responseReader, responses, err := os.Pipe()
	ts.Check(err)
	defer responses.Close()

	r.requests = requestWriter
	r.responses = responseReader

	r.process = exec.Command("pier", runnerArgument)
	r.process.Env = environment
	r.process.ExtraFiles = []*os.File{requests, responses}
	r.process.Stdout, r.stdout = newOutputFile(ts)
	r.process.Stderr, r.stderr = newOutputFile(ts)
	ts.Check(r.process.Start())

	ts.Defer(func() {
		// The race detector's exit code is the only sign of a data race in an earlier command.
		if err := errors.Join(r.requests.Close(), r.process.Wait(), r.responses.Close()); err != nil {
			_, _ = r.stderr.Seek(0, io.SeekStart)
			messages, _ := io.ReadAll(r.stderr)
			r.t.Fatal("the process that ran the script's commands failed: ", err, "\n", string(messages))
		}
	})
}

// newOutputFile returns two handles of a file without a name, which each have their own offset. Unlike a pipe, the file
// needs no reader while a command runs.
func newOutputFile(ts *testscript.TestScript) (writer, reader *os.File) {
	writer, err := os.CreateTemp("", "pier-output-")
	ts.Check(err)

	reader, err = os.Open(writer.Name())
	ts.Check(errors.Join(err, os.Remove(writer.Name())))

	ts.Defer(func() { _ = errors.Join(writer.Close(), reader.Close()) })
	return writer, reader
}

// serveInvocations is the main function of a runner. It returns when the requests end, even if a command hangs.
func serveInvocations() {
	const requestsFD, responsesFD = 3, 4
	syscall.CloseOnExec(requestsFD)
	syscall.CloseOnExec(responsesFD)

	requests := json.NewDecoder(os.NewFile(requestsFD, "requests"))
	responses := os.NewFile(responsesFD, "responses")

	for {
		var request invocation
		if requests.Decode(&request) != nil {
			return
		}

		go func() { fmt.Fprintln(responses, request.execute()) }()
	}
}

// execute runs the command in this process, with the script's directory and environment, and returns its exit code.
func (i invocation) execute() int {
	os.Clearenv()
	for _, variable := range append(i.Environment, "PWD="+i.Dir) {
		name, value, _ := strings.Cut(variable, "=")
		_ = os.Setenv(name, value)
	}
	isolateFromMachine()

	stdin, feed, pipeErr := os.Pipe()
	if err := errors.Join(pipeErr, os.Chdir(i.Dir)); err != nil {
		panic(err)
	}

	// Some commands open /dev/stdin, so replacing os.Stdin wouldn't be enough.
	if err := errors.Join(unix.Dup2(int(stdin.Fd()), unix.Stdin), stdin.Close()); err != nil {
		panic(err)
	}
	go func() {
		_, _ = feed.Write(i.Stdin) // The command needn't read its input.
		_ = feed.Close()
	}()

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	return run(ctx, i.Args, os.Stdout, os.Stderr)
}
