package promises

import (
	"net/http"
	"os"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
)

func TestLogTellsRefusedLoginsApartWithoutSecrets(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := enableAccessControl(t, harness.Start(t, 1), nil)
		x := c.Nodes[0]
		disabled := c.user("ann")
		expired := c.robot("ci", "pull:**")

		for _, change := range []client.PrincipalChange{{Name: "ann", Disabled: new(true)}, {Name: "ci", TTL: new("1s")}} {
			c.Must(client.ChangePrincipal.Run(t.Context(), x.Control(), change))
		}
		time.Sleep(2 * time.Second)

		for credentials, want := range map[string]string{
			ociclient.Basic("root", "hunter2"): `account=root reason="unknown user or wrong password`,
			ociclient.Basic("hunter2", "root"): `1.1 reason="unknown user or wrong password`,
			disabled.basic():                   `account=ann reason="the account is disabled`,
			expired.basic():                    `account=ci reason="the robot ci expired`,
		} {
			_, _, err := x.As(credentials).Do(http.MethodGet, "/v2/", nil)
			c.Must(err)
			c.Eventually("the log has "+want, func() bool { return x.Logged("status=401", want) == 1 })
		}

		invalid := client.PrincipalChange{Name: "ci", TTL: new("hunter2")}
		if err := client.ChangePrincipal.Run(t.Context(), x.Control(), invalid); err == nil {
			t.Error("an invalid lifetime was accepted, want an error")
		}
		c.Eventually("the log has the invalid input", func() bool { return x.Logged("status=400", "reason=") == 1 })

		for _, secret := range []string{"hunter2", disabled.secret, expired.secret} {
			if x.Logged(secret) > 0 {
				t.Errorf("the log contains the secret %q", secret)
			}
		}
	})
}

// Nobody scrapes the metrics in this test.
func TestStatusAndLogFollowAProblemOfAnotherNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, harness.Calm)
		followers := c.Others(c.Leader())
		sick, asked := followers[0], followers[1]

		statusFor := func(caller *client.Client) client.Status {
			status, err := client.GetStatus.Do(t.Context(), caller, client.None{})
			c.Must(err)
			return status
		}

		c.Must(os.Chmod(sick.Dir, 0o777))
		time.Sleep(90 * time.Second)

		status := statusFor(asked.Control())
		if len(status.Findings) != 1 || status.Findings[0].Node != sick.Name || !status.Healthy {
			t.Errorf("the status is %+v, want it healthy, with one finding of %s", status, sick.Name)
		}

		stranger := client.New(client.Options{Server: asked.URL(), Dial: c.DialContext})
		if findings := statusFor(stranger).Findings; len(findings) > 0 {
			t.Errorf("a caller who may not run the doctor sees %+v, want no findings", findings)
		}

		c.Must(os.Chmod(sick.Dir, 0o700))
		time.Sleep(time.Minute)

		if findings := statusFor(asked.Control()).Findings; len(findings) > 0 {
			t.Errorf("after the repair, the status has %+v, want no findings", findings)
		}
		for _, message := range []string{"a problem has begun", "a problem has ended"} {
			if count := sick.Logged(message, "check=data-directory"); count != 1 {
				t.Errorf("the node has logged %q %d times, want once", message, count)
			}
		}
	})
}
