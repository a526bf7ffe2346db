package promises

import (
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func TestSlowRequestSaysWhereItsTimeWent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := harness.StartWithImage(t, 3)
		leader, follower := c.Leader(), c.Follower()
		logged := follower.Logged("a request was slow")

		c.Net.Freeze(leader.Name)
		defer c.Net.Heal()

		if err := follower.Client.Push(harness.NewImage("app", "during", 1000)); err != nil {
			t.Fatal(err)
		}

		namesPhase := follower.Logged("commit=1")+follower.Logged("catch_up=1") > 0
		if follower.Logged("a request was slow") != logged+1 || !namesPhase {
			t.Error("the log doesn't say that one request has waited for a new leader")
		}
	})
}

func TestDoctorNamesABrokenLink(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		leader := c.Leader()
		ends := c.Others(leader)
		c.Net.Cut(ends[0].Name, ends[1].Name)

		findings, err := client.Diagnose.Do(t.Context(), leader.Control(), client.None{})
		if err != nil {
			t.Fatal(err)
		}

		namesLink := func(f client.Finding) bool {
			return f.Node == ends[0].Name && f.Level == client.LevelProblem && strings.HasSuffix(f.Message, ends[1].Name)
		}
		if !slices.ContainsFunc(findings, namesLink) {
			t.Errorf("no finding names the link: %+v", findings)
		}
	})
}
