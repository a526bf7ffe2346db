package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/docker/docker-credential-helpers/client"
	"github.com/docker/docker-credential-helpers/credentials"
	"golang.org/x/time/rate"
	"oras.land/oras-go/v2/registry/remote/auth"
)

const (
	// helperLifetime is how long the credentials from a helper are kept in memory.
	helperLifetime = 10 * time.Minute
	// helperTimeout is how long a helper may run.
	helperTimeout = 15 * time.Second
	// helperPause and helperBurst limit how often failures and refusals make a helper run again. Any client can cause a
	// refusal, by asking for a repository that doesn't exist.
	helperPause = 5 * time.Second
	helperBurst = 5
	// identityTokenUser is the user name with which a helper marks its secret as an OAuth2 refresh token.
	identityTokenUser = "<token>"
)

// Helpers maps registry hosts to their Docker credential helpers. A nil map has no helpers.
type Helpers map[string]*Helper

// ParseHelpers parses settings of the form HOST=PROGRAM, where PROGRAM is a path or a name in the PATH. It fails if a
// setting is malformed or repeats a host. It doesn't look for the programs.
func ParseHelpers(settings []string) (Helpers, error) {
	helpers := Helpers{}
	for _, setting := range settings {
		host, program, _ := strings.Cut(setting, "=")
		if program == "" || !IsOrigin("https://"+host) || strings.Contains(host, "*") {
			return nil, fmt.Errorf("%q is not HOST=PROGRAM, such as gcr.io=/usr/bin/docker-credential-gcr", setting)
		}

		host = helperHost(host)
		if helpers[host] != nil {
			return nil, fmt.Errorf("%s has two credential helpers; remove one", host)
		}

		helpers[host] = &Helper{
			host:    host,
			program: program,
			lock:    make(chan struct{}, 1),
			reruns:  rate.NewLimiter(rate.Every(helperPause), helperBurst),
		}
	}
	return helpers, nil
}

func helperHost(host string) string {
	return CanonicalHost(strings.TrimSuffix(host, ":443"))
}

// For returns the helper for the host of a registry's URL, or nil if there is none. The registry's name plays no part,
// because an upstream's URL could otherwise lead the credentials to another server.
func (h Helpers) For(registryURL string) *Helper {
	parsed, err := url.Parse(registryURL)
	if err != nil {
		return nil
	}
	return h[helperHost(parsed.Host)]
}

// Helper runs the credential helper of one host, and caches its result. It is safe for concurrent use. The protocol is
// described at https://github.com/docker/docker-credential-helpers.
type Helper struct {
	host, program string
	reruns        *rate.Limiter

	lock       chan struct{} // guards the following fields, and is held while the program runs
	credential auth.Credential
	err        error
	received   time.Time
}

// helperError is the failure of a credential helper. It leaves out the program's output, which may contain secrets.
type helperError string

func (e helperError) Error() string { return string(e) }

// Check returns an error if the helper fails, or has no credentials for its host. It may use a cached result.
func (h *Helper) Check(ctx context.Context) error {
	credential, err := h.get(ctx, false)
	if err == nil && credential == auth.EmptyCredential {
		return h.failure("it has no credentials for " + h.host)
	}
	return err
}

// get returns the host's credentials, which are empty if the helper has none. refused says that the registry has
// refused the previous ones.
func (h *Helper) get(ctx context.Context, refused bool) (auth.Credential, error) {
	asked := time.Now()
	select {
	case h.lock <- struct{}{}:
	case <-ctx.Done():
		return auth.EmptyCredential, ctx.Err()
	}
	defer func() { <-h.lock }()

	lifetime := helperLifetime
	if h.credential == auth.EmptyCredential {
		lifetime = helperPause
	}

	isOutdated := refused && !h.received.After(asked) && h.reruns.Allow()
	if time.Since(h.received) < lifetime && !isOutdated {
		return h.credential, h.err
	}

	credential, err := h.run(ctx)
	if ctx.Err() == nil {
		h.credential = credential
		h.err = err
		h.received = time.Now()
	}
	return credential, err
}

func (h *Helper) run(ctx context.Context) (auth.Credential, error) {
	ctx, cancel := context.WithTimeout(ctx, helperTimeout)
	defer cancel()

	server := h.host
	if server == DockerHub {
		server = "https://index.docker.io/v1/" // This is the key under which `docker login` stores the credentials.
	}

	var process helperProcess
	result, err := client.Get(func(args ...string) client.Program {
		process.cmd = exec.CommandContext(ctx, h.program, args...)
		process.cmd.WaitDelay = time.Second // A child of the helper may keep its output open.
		return &process
	}, server)

	switch {
	case ctx.Err() != nil:
		return auth.EmptyCredential, h.failure("it didn't finish in time")
	case credentials.IsErrCredentialsNotFound(err):
		return auth.EmptyCredential, nil
	case err != nil:
		return auth.EmptyCredential, h.failure(cmp.Or(process.err, errors.New("its output is not valid JSON")).Error())
	case result.Username == identityTokenUser:
		return auth.Credential{RefreshToken: result.Secret}, nil
	}
	return auth.Credential{Username: result.Username, Password: result.Secret}, nil
}

func (h *Helper) failure(reason string) error {
	return helperError(fmt.Sprintf("the credential helper %s failed: %s", filepath.Base(h.program), reason))
}

// helperProcess implements client.Program. Unlike the library's implementation, it can be canceled.
type helperProcess struct {
	cmd *exec.Cmd
	err error
}

func (p *helperProcess) Input(in io.Reader) {
	p.cmd.Stdin = in
}

func (p *helperProcess) Output() ([]byte, error) {
	output, err := p.cmd.Output()
	if !errors.Is(err, exec.ErrWaitDelay) {
		p.err = err
	}
	return output, p.err
}
