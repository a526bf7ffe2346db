package clientcheck

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"pier/api/client"
	"pier/internal/wait"
)

// Clients repeat a request that fails during an election or a restart, so the check repeats such a step too. No attempt
// begins after retryPeriod.
const (
	retryPause  = 2 * time.Second
	retryPeriod = 10 * time.Second
)

// These are the values of Step.Status.
const (
	StatusOK      = "ok"
	StatusFailed  = "failed"
	StatusSkipped = "skipped"
)

// Options says what to check.
type Options struct {
	// Server is the registry's URL, without a path.
	Server string
	// Repository and Reference name the image to pull. Reference is a tag or a digest.
	Repository, Reference string
	// Login holds the credentials, which may be empty, and the CAs to trust in addition to the system's. The credentials
	// are sent only to Server.
	Login client.Login
	// Dial opens connections. If it is nil, a net.Dialer is used.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// Report is the result of a check.
type Report struct {
	Server string `json:"server"`
	// OK is true if no step has failed, and Complete if no step was skipped either.
	OK       bool `json:"ok"`
	Complete bool `json:"complete"`
	// Steps always has connect, login, upload, cancel and pull, in this order.
	Steps []Step `json:"steps"`
}

// Step is the result of one step.
type Step struct {
	Name   string `json:"name"`
	Status string `json:"status"`
	// Message says what has happened, or why the step was skipped.
	Message string `json:"message"`
	// Code is the stable error code of a failure, and Cause says what is probably wrong.
	Code  string `json:"code,omitempty"`
	Cause string `json:"cause,omitempty"`
	// Warnings says what a successful step doesn't prove, and repeats the registry's warnings.
	Warnings []string `json:"warnings,omitempty"`
}

// checker holds what the steps learn from one another.
type checker struct {
	Options
	server    *url.URL
	transport *http.Transport

	// realm is the address at which the registry tells clients to log in. It is nil if the registry asks for no login.
	realm *url.URL
	token string
	// tokenService has issued the token at the time loggedIn. It is nil until the login has succeeded.
	tokenService *url.URL
	loggedIn     time.Time
	// upload is the address of the open upload, or nil if there is none.
	upload *url.URL
	// warnings belongs to the running step.
	warnings []string
}

// skipped is the result of a step that can't be tried. It gives the reason.
type skipped string

func (s skipped) Error() string { return string(s) }

// Run logs in, uploads 2 MiB, cancels that upload, and pulls the image. The report says how each step has ended. Run
// returns an error only if the server's URL is invalid, or if ctx ends. Even then, it cancels its upload.
func Run(ctx context.Context, o Options) (Report, error) {
	server, err := url.Parse(o.Server)
	if err != nil {
		return Report{}, err
	}

	c := &checker{Options: o, server: server, transport: newTransport(o)}
	defer c.transport.CloseIdleConnections()

	steps := c.runSteps(ctx)
	has := func(status string) bool {
		return slices.ContainsFunc(steps, func(step Step) bool { return step.Status == status })
	}

	report := Report{Server: o.Server, OK: !has(StatusFailed), Steps: steps}
	report.Complete = report.OK && !has(StatusSkipped)
	return report, ctx.Err()
}

func (c *checker) runSteps(ctx context.Context) []Step {
	connect := c.runStep(ctx, "connect", c.connect)
	if connect.Status == StatusFailed {
		return append([]Step{connect}, skipAll("there is no connection", "login", "upload", "cancel", "pull")...)
	}

	login := c.runStep(ctx, "login", c.logIn)
	if login.Status == StatusFailed {
		return append([]Step{connect, login}, skipAll("the login has failed", "upload", "cancel", "pull")...)
	}

	upload := c.runStep(ctx, "upload", c.sendUpload)
	cancel := c.runStep(ctx, "cancel", c.cancelUpload)
	c.abandonUpload(ctx)

	// The pull follows a failed upload too, because it matters whether only pushes fail.
	pull := c.runStep(ctx, "pull", c.pull)
	return []Step{connect, login, upload, cancel, pull}
}

func skipAll(reason string, names ...string) []Step {
	var steps []Step
	for _, name := range names {
		steps = append(steps, Step{Name: name, Status: StatusSkipped, Message: reason})
	}
	return steps
}

// runStep runs a step, and describes its result. On success, try returns the step's message.
func (c *checker) runStep(ctx context.Context, name string, try func(context.Context) (string, error)) Step {
	message, err := c.withRetries(ctx, try)
	step := Step{Name: name, Status: StatusOK, Message: message, Warnings: c.warnings}

	if reason, isSkipped := errors.AsType[skipped](err); isSkipped {
		step.Status = StatusSkipped
		step.Message = string(reason)
	} else if err != nil {
		step.Status = StatusFailed
		step.Message = err.Error()
		step.Code = client.CodeOf(err)
		step.Cause = c.likelyCause(name, err)
	}

	return step
}

func (c *checker) withRetries(ctx context.Context, try func(context.Context) (string, error)) (string, error) {
	began := time.Now()

	for {
		c.warnings = nil
		message, err := try(ctx)
		if !mayPass(err) || time.Since(began)+retryPause > retryPeriod {
			return message, err
		}

		if err := wait.Sleep(ctx, retryPause); err != nil {
			return "", err
		}
	}
}

// mayPass reports whether an error is of a kind that a restart or an election can cause.
func mayPass(err error) bool {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		isBusy := refusal.Status == http.StatusRequestTimeout || refusal.Status == http.StatusTooManyRequests
		return refusal.Status >= http.StatusInternalServerError || isBusy || isUploadGone(err)
	}

	return client.CodeOf(err) == client.CodeUnreachable
}

func (c *checker) warn(text string) {
	if !slices.Contains(c.warnings, text) {
		c.warnings = append(c.warnings, text)
	}
}
