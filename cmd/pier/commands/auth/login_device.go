package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/wait"
)

// pollSeconds is the default interval of the device flow, and the step by which it grows (RFC 8628, section 3.5).
const pollSeconds = 5

// useProvider logs in through an OpenID provider. Over SSH it prefers the device flow, because the user's browser
// can't reach a port on this machine.
func (l *loginFlags) useProvider(
	ctx context.Context, cmd *cobra.Command, api *client.Client, provider string,
) (client.Login, error) {
	isRemote := os.Getenv("SSH_CONNECTION") != "" && l.port == 0 && !cmd.Flags().Changed("device")
	if !l.device && !isRemote {
		return logInByBrowser(ctx, cmd, api, provider, l.port)
	}

	start, err := client.StartLogin.Do(ctx, api, client.LoginRequest{Provider: provider, Device: true})
	if err == nil && start.Device == nil {
		err = errors.New("this node's version has no device flow")
	}

	switch {
	case err != nil && l.device:
		return client.Login{}, err
	case err != nil:
		fmt.Fprintf(cmd.ErrOrStderr(), "The device flow is unavailable: %v\n"+
			"To use your own browser, connect with `ssh -L %[2]d:127.0.0.1:%[2]d`.\n", err, defaultPort)
		return logInByBrowser(ctx, cmd, api, provider, l.port)
	case !isWebURL(start.Device.URL):
		return client.Login{}, errNoLoginPage
	}

	fmt.Fprintf(cmd.ErrOrStderr(), "Open this URL in any browser, and log in with the code %q within %s:\n\n  %s\n\n"+
		"If the provider refuses the client, connect with `ssh -L %[4]d:127.0.0.1:%[4]d`, and add --device=false.\n",
		start.Device.UserCode, browserTimeout, start.Device.URL, defaultPort)
	return awaitDevice(ctx, api, start)
}

// awaitDevice polls the registry until the user has logged in at the provider, or the login has failed.
func awaitDevice(ctx context.Context, api *client.Client, start client.LoginStart) (client.Login, error) {
	seconds := max(cmp.Or(start.Device.Interval, pollSeconds), 1)
	for {
		if err := wait.Sleep(ctx, time.Duration(seconds)*time.Second); err != nil {
			return client.Login{}, err
		}

		login, err := api.PollLogin(ctx, start.Provider, start.Device.Code)
		refusal, isRefused := errors.AsType[*client.Error](err)
		switch {
		case !isRefused:
			return login, err
		case refusal.Message == client.DeviceSlowDown, refusal.Status == http.StatusTooManyRequests:
			seconds += pollSeconds
		case refusal.Message != client.DevicePending:
			return client.Login{}, err
		}
	}
}
