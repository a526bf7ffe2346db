// Command teams measures how much one team can slow down another. A quiet team pushes, pulls and lists. For the
// baseline, a busy team meanwhile pushes as fast as it can. The busy team then stores as much as every limit allows,
// and repeats each of its costliest calls with the same number of clients. The table shows the quiet team's median
// times as multiples of the baseline.
//
// The command fails if one of the quiet team's requests fails. Run it with `make bench-teams`.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/internal/wait"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/process"
)

// clients is the number of the busy team's concurrent requests.
const clients = 16

func main() {
	binary := flag.String("pier", "bin/pier", "the binary to measure")
	nodes := flag.Int("nodes", 1, "the size of the cluster")
	duration := flag.Duration("duration", 6*time.Second, "how long to measure each row")
	only := flag.String("only", "", "a regular expression that selects the rows")
	flag.Parse()

	dir := check(os.MkdirTemp("", "pier-teams-"))
	defer func() { _ = os.RemoveAll(dir) }()

	cluster := check(process.Start(context.Background(), process.Config{Binary: *binary, Dir: dir, Nodes: *nodes}))
	defer func() { _ = cluster.Stop() }()

	b := newBench(cluster, *duration)
	b.compare(regexp.MustCompile(*only))
}

// must ends the benchmark after an error. It panics, so that the nodes are stopped.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

// check returns value, or ends the benchmark if err isn't nil.
func check[T any](value T, err error) T {
	must(err)
	return value
}

type bench struct {
	duration time.Duration
	admin    *harness.Client
	quiet    *harness.Client
	busy     []*harness.Client // the robots of the namespace a
}

func newBench(cluster *process.Cluster, duration time.Duration) *bench {
	const password = "long-password"
	check(cluster.Nodes[0].PierWithInput(context.Background(), password, "user", "add", "root", "--password-stdin"))

	urls := cluster.URLs()
	b := &bench{duration: duration, admin: &harness.Client{
		BaseURL:     func() string { return urls[rand.IntN(len(urls))] },
		HTTP:        &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 100}, Timeout: time.Minute},
		Credentials: ociclient.Basic("root", password)},
	}
	// Give the other nodes time to learn of the new user.
	_ = wait.Sleep(context.Background(), time.Second)

	for _, namespace := range []string{"a", "a/a", "a/a/a", "quiet"} {
		must(post(b.admin, client.AddGrant, client.Grant{Subject: "group:leads", Right: "owner", Pattern: namespace + "/**"}))
	}

	b.quiet = b.addRobot("quiet", "quiet-ci")
	for i := range auth.MaxNamespaceRobots {
		b.busy = append(b.busy, b.addRobot("a", fmt.Sprint("a-", i)))
	}
	return b
}

func (b *bench) addRobot(namespace, name string) *harness.Client {
	grants := []client.Grant{{Right: "owner", Pattern: namespace + "/**"}}
	body := check(json.Marshal(client.RobotRequest{Name: name, Namespace: namespace, Grants: grants}))

	content, _, err := b.admin.Want(http.StatusOK, "POST", client.Prefix+client.AddRobot.Path, body)
	must(err)

	var robot client.RobotSecret
	must(json.Unmarshal(content, &robot))
	return b.admin.As(ociclient.Basic(name, robot.Secret))
}

func post[In, Out any](c *harness.Client, call client.Call[In, Out], in In) error {
	path := client.Prefix + call.Path
	if call.Repo != nil {
		path += "?repository=" + call.Repo(in)
	}

	_, _, err := c.Want(http.StatusOK, "POST", path, check(json.Marshal(in)))
	return err
}

func get(c *harness.Client, path string) error {
	_, _, err := c.Want(http.StatusOK, "GET", path, nil)
	return err
}

// load is something that the busy team repeats. n is different for each repetition.
type load struct {
	name string
	do   func(robot *harness.Client, n int) error
}

func (b *bench) compare(selected *regexp.Regexp) {
	fmt.Printf("%-22s %7s %9s %9s %9s %9s %9s\n", "the busy team", "calls", "push", "pull", "tags", "API tags", "catalog")

	pushes := func(robot *harness.Client, n int) error {
		return robot.Push(harness.NewImage("a/app", fmt.Sprint(n), 1024))
	}
	baseline := b.measure(load{"pushes", pushes})
	for _, median := range baseline {
		fmt.Printf(" %6.1f ms", 1000*median.Seconds())
	}
	fmt.Println()

	for _, costly := range b.reachLimits() {
		if !selected.MatchString(costly.name) {
			continue
		}

		for i, median := range b.measure(costly) {
			fmt.Printf(" %9.2f", float64(median)/float64(baseline[i]))
		}
		fmt.Println()
	}
}

// measure prints the first columns of a row, and returns the quiet team's median times during a load.
func (b *bench) measure(l load) []time.Duration {
	img := harness.NewImage("quiet/app", "1", 1024)
	must(b.quiet.Push(img))

	probes := []func() error{
		func() error { return b.quiet.Push(harness.NewImage("quiet/new", "1", 1024)) },
		func() error { return b.quiet.Pull(img) },
		func() error { return get(b.quiet, "/v2/quiet/app/tags/list") },
		func() error { return get(b.quiet, "/api/v1/tags?repository=quiet/app&in_use=true") },
		func() error { return get(b.quiet, "/v2/_catalog") },
	}

	end := time.Now().Add(b.duration)
	var started, succeeded atomic.Int64
	var lastErr atomic.Pointer[error]
	var all errgroup.Group

	for _, robot := range b.busy[:clients] {
		all.Go(func() error {
			for time.Now().Before(end) {
				if err := l.do(robot, int(started.Add(1))); err != nil {
					lastErr.Store(&err)
				} else {
					succeeded.Add(1)
				}
			}
			return nil
		})
	}

	// The probes start on a schedule, so that a stall delays as many of them as it would delay real clients.
	const interval = 20 * time.Millisecond
	times := make([][]time.Duration, len(probes))
	var mu sync.Mutex

	for n := range int(b.duration / interval) {
		due := end.Add(time.Duration(n)*interval - b.duration)
		_ = wait.Sleep(context.Background(), time.Until(due))

		all.Go(func() error {
			began := time.Now()
			err := probes[n%len(probes)]()

			mu.Lock()
			defer mu.Unlock()

			times[n%len(probes)] = append(times[n%len(probes)], time.Since(began))
			return err
		})
	}

	must(all.Wait())
	if succeeded.Load() == 0 {
		must(fmt.Errorf("none of the busy team's calls succeeded in the row %q: %w", l.name, *lastErr.Load()))
	}
	fmt.Printf("%-22s %7d", l.name, succeeded.Load())

	var medians []time.Duration
	for _, samples := range times {
		slices.Sort(samples)
		medians = append(medians, samples[len(samples)/2])
	}
	return medians
}
