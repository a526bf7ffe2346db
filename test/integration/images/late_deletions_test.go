package images_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/late"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
	"pier/test/kit/image"
)

// pauseAtMessage returns a logger that calls meanwhile once, when a message with the given text is logged. That stands
// for a pause of the process at this point.
func pauseAtMessage(text string, meanwhile func()) *slog.Logger {
	meanwhile = sync.OnceFunc(meanwhile)
	watch := func(_ []string, attr slog.Attr) slog.Attr {
		if attr.Key == slog.MessageKey && strings.Contains(attr.Value.String(), text) {
			meanwhile()
		}
		return attr
	}
	return slog.New(slog.NewTextHandler(new(strings.Builder), &slog.HandlerOptions{ReplaceAttr: watch}))
}

func (r registry) wantTags(want ...oci.Tag) {
	r.Helper()

	if tags, _, err := r.Nodes[0].State.Tags("app", "", 10); err != nil || !slices.Equal(tags, want) {
		r.Errorf("the tags after retention = %v (error: %v), want %v", tags, err, want)
	}
}

func TestRetentionConfirmsItsGroundsJustBeforeItDeletes(t *testing.T) {
	keepLast := func(count int) fsm.Command {
		return fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepLast: count}}
	}

	for name, tc := range map[string]struct {
		meanwhile func(r registry)
		want      []oci.Tag
	}{
		"nothing changes":       {func(registry) {}, []oci.Tag{"c"}},
		"the policy is removed": {func(r registry) { r.Propose(fsm.DeletePolicy{Pattern: "**"}) }, []oci.Tag{"a", "b", "c"}},
		"the policy keeps more": {func(r registry) { r.Propose(keepLast(2)) }, []oci.Tag{"b", "c"}},
		"a tag comes into use":  {func(r registry) { reportInUse(r, r.Nodes[0], "app:a") }, []oci.Tag{"a", "c"}},
		"the policy keeps other tags": {
			func(r registry) {
				policy := fsm.Policy{Pattern: "**", KeepTags: pattern.NewTagList("a")}
				r.Propose(fsm.PutPolicy{Policy: policy, Unset: []string{"keep-last"}})
			},
			[]oci.Tag{"a"},
		},
		"the newest tag is deleted": {
			func(r registry) { r.Propose(fsm.DeleteTags{Repo: "app", Tags: []fsm.TagAt{{Tag: "c"}}}) },
			[]oci.Tag{"b"},
		},
		"an old image gets a new tag": {
			func(r registry) {
				old, err := r.Nodes[0].State.ResolveTag("app", "a")
				r.Must(old, err)
				m, err := r.Nodes[0].State.Manifest("app", old)
				r.Must(m, err)
				r.Propose(fsm.PutManifest{Repo: "app", Digest: old, MediaType: m.MediaType, Body: m.Body, Tags: []oci.Tag{"d"}})
			},
			[]oci.Tag{"a", "c", "d"},
		},
	} {
		for _, fault := range []string{"lagging", "paused", "held up"} {
			t.Run(name+", "+fault, func(t *testing.T) {
				withRegistry(t, func(ctx context.Context, r registry) {
					for _, tag := range []string{"a", "b", "c"} {
						r.push(tag)
						r.advanceClock(time.Second)
					}
					r.Propose(keepLast(1))

					node := r.Nodes[0]
					meanwhile := func() { tc.meanwhile(r) }
					cfg := images.Config{State: node.State.State, Log: node.Log, Logger: slog.New(slog.DiscardHandler)}
					switch fault {
					case "lagging":
						cfg.Log = laggingLog{Log: node.Log, change: onCall(2, meanwhile)} // The run begins by catching up.
					case "paused":
						cfg.Logger = pauseAtMessage("deleting", meanwhile)
					case "held up":
						cfg.Log = apitest.HoldUp[fsm.DeleteTags](node.Log, meanwhile)
					}

					r.Must(images.New(cfg).ApplyRetention(ctx, images.Step{}))
					r.wantTags(tc.want...)
				})
			})
		}
	}
}

// The response to the first attempt is lost, so the node confirms a deletion that has already happened.
func TestRetentionCountsADeletionThatItHadToRepeat(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		r.push("a")
		r.advanceClock(time.Second)
		r.push("b")
		r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepLast: 1}})

		node := r.Nodes[0]
		cfg := images.Config{State: node.State.State, Log: repeatingLog{node.Log}, Logger: slog.New(slog.DiscardHandler)}
		if result, err := images.New(cfg).ApplyRetention(ctx, images.Step{}); err != nil || result.Deleted != 1 {
			r.Errorf("ApplyRetention = %+v, %v; want one deleted tag", result, err)
		}
	})
}

// repeatingLog confirms each command again after committing it, as a node does whose leader has failed to respond.
type repeatingLog struct{ propose.Log }

func (l repeatingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	result, err := l.Log.Propose(ctx, cmd)
	if err != nil {
		return nil, err
	}
	return result, late.Confirm(ctx, time.Time{})
}

// onCall returns a function that calls do when it is called for the nth time.
func onCall(n int, do func()) func() {
	return func() {
		if n--; n == 0 {
			do()
		}
	}
}

func TestRetentionAsksForRecentPullsBeforeItDeletes(t *testing.T) {
	for name, tc := range map[string]struct {
		isSilent bool
		want     []oci.Tag
	}{
		"another node has served a pull": {false, []oci.Tag{"pulled"}},
		"another node falls silent":      {true, []oci.Tag{"pulled", "unused"}},
	} {
		t.Run(name, func(t *testing.T) {
			withRegistry(t, func(ctx context.Context, r registry) {
				node := r.Nodes[0]
				pull := fsm.Use{Repo: "app", Digest: r.push("pulled"), Pull: true}
				r.push("unused")
				r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepUsed: 1}})
				r.passHours(30)
				r.Propose(fsm.BootNode{ID: "other", Name: "other", Epoch: 1, Level: fsm.Level})

				var failure error
				request := onCall(2, func() {
					if tc.isSilent {
						failure = errRefused
					} else {
						r.Propose(fsm.Renew{Uses: []fsm.Use{pull}})
					}
				})

				all := images.New(images.Config{
					ID: node.ID, State: node.State.State, Log: node.Log, Logger: slog.New(slog.DiscardHandler),
					RequestPulls: func(context.Context, model.NodeID) error {
						request()
						return failure
					},
				})
				r.Must(all.ApplyRetention(ctx, images.Step{}))
				r.wantTags(tc.want...)
			})
		})
	}
}

// passHours advances the cluster hour.
func (r registry) passHours(hours int) {
	for range hours {
		hour, err := r.Nodes[0].State.Hour()
		r.Must(hour, err)
		r.Propose(fsm.SweepBatch{Sweep: fsm.Sweep{Hour: hour + 1}, Size: 100})
	}
}

func TestSweepKeepsAnImageThatComesIntoUseMeanwhile(t *testing.T) {
	withRegistry(t, func(_ context.Context, r registry) {
		expireUntagged(r.Fixture)
		node := r.Nodes[0]
		r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", Undo: 1}})
		running := []digest.Digest{r.push("latest"), r.push("latest"), r.push("latest")}
		r.push("latest")

		unreported := running
		reportNext := func() {
			reportInUse(r, node, "app@"+unreported[0].String())
			unreported = unreported[1:]
		}
		reportNext()
		r.passHours(1)

		// Each further image is reported while the leader renews the lease of the previous one.
		runHourlyCleanup(r.TB.(*testing.T), node, func(cmd fsm.Command) error {
			if _, isRenewal := cmd.(fsm.Renew); isRenewal && len(unreported) > 0 {
				reportNext()
			}
			return nil
		})

		for i, d := range running {
			if _, err := node.State.StatManifest("app", d); err != nil {
				r.Errorf("looking up image %d after the sweep = %v, want it kept because it is in use", i, err)
			}
		}
	})
}

func TestReportsOfOneTeamCannotHoldUpTheSweepOfAnother(t *testing.T) {
	withRegistry(t, func(_ context.Context, r registry) {
		expireUntagged(r.Fixture)
		node := r.Nodes[0]
		r.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", Undo: 1, KeepUntagged: fsm.MinKeepUntagged}})

		pushReplaced := func(repo string) images.Reference {
			replaced := r.PushArtifact(repo, apitest.Runnable("latest"))
			r.PushArtifact(repo, apitest.Runnable("latest"))
			return images.Reference{Repo: oci.Repo(repo), Digest: replaced}
		}
		exists := func(image images.Reference) bool { return node.Images.Inspector.Has(image.Repo, image.Digest) }

		garbage := pushReplaced("other/app")
		var running []images.Reference
		for i := range 10 {
			running = append(running, pushReplaced(fmt.Sprint("team/app", i)))
		}

		var reported []string
		reportNext := func() {
			reported = append(reported, running[len(reported)].String())
			reportInUse(r, node, reported...)
		}
		reportNext()
		r.passHours(1)

		// Each renewal is answered with another report, for as long as the other team has its garbage.
		runHourlyCleanup(r.TB.(*testing.T), node, func(cmd fsm.Command) error {
			if _, isRenewal := cmd.(fsm.Renew); isRenewal && len(reported) < len(running) && exists(garbage) {
				reportNext()
			}
			return nil
		})

		if len(reported) == len(running) || exists(garbage) {
			r.Errorf("the sweep has waited for %d reports, want it to continue with the other team", len(reported))
		}
		for _, image := range running[:len(reported)] {
			r.Must(node.State.StatManifest(image.Repo, image.Digest))
		}
	})
}

func TestCollectKeepsAnImageThatIsNeededMeanwhile(t *testing.T) {
	for _, repo := range []oci.Repo{"app", ""} {
		t.Run(fmt.Sprintf("a late report while collecting %q", repo), func(t *testing.T) {
			withRegistry(t, func(ctx context.Context, r registry) {
				expireUntagged(r.Fixture)
				running := r.push("latest")
				r.push("latest")

				// The collection catches up first for its checks, and then before each batch.
				report := onCall(2, func() { reportInUse(r, r.Nodes[0], "app@"+running.String()) })
				r.collectThrough(ctx, laggingLog{Log: r.Nodes[0].Log, change: report}, repo)
				r.Must(r.Nodes[0].State.StatManifest("app", running))
			})
		})

		t.Run(fmt.Sprintf("a report overtakes a batch while collecting %q", repo), func(t *testing.T) {
			withRegistry(t, func(ctx context.Context, r registry) {
				expireUntagged(r.Fixture)
				running := r.push("latest")
				r.push("latest")

				report := func() { reportInUse(r, r.Nodes[0], "app@"+running.String()) }
				r.collectThrough(ctx, apitest.HoldUp[fsm.SweepBatch](r.Nodes[0].Log, report), repo)
				r.Must(r.Nodes[0].State.StatManifest("app", running))
			})
		})
	}

	t.Run("a tag moves during the first round", func(t *testing.T) {
		withRegistry(t, func(ctx context.Context, r registry) {
			expireUntagged(r.Fixture)
			r.push("latest")
			r.push("latest")
			running := r.push("latest")
			reportInUse(r, r.Nodes[0], "app@"+running.String())

			move := sync.OnceFunc(func() { r.push("latest") })
			moveFirst := func(fsm.Command) error {
				move()
				return nil
			}
			r.collectThrough(ctx, leaderLog{r.Nodes[0].Log, moveFirst}, "app")
			r.Must(r.Nodes[0].State.StatManifest("app", running))
		})
	})
}

// collectThrough runs an immediate garbage collection with the given log.
func (r registry) collectThrough(ctx context.Context, log propose.Log, repo oci.Repo) {
	r.Helper()

	all := images.New(images.Config{State: r.Nodes[0].State.State, Log: log})
	r.Must(all.Repositories.Collect(ctx, r.caller, repo, images.CollectUnreferenced, images.Step{}))
}

func TestAttestationThatIsTaggedMeanwhileIsNoLeftover(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		expireUntagged(f.Fixture)
		f.setPolicy(client.Policy{Undo: "1h"})
		node := f.Nodes[0]

		platform := f.push(apitest.Runnable(""))
		replaced := f.rebuild("main", platform)
		f.rebuild("main", platform)

		tag := func() {
			m, err := node.State.Manifest("prod/app", replaced.attestation)
			f.Must(m, err)
			f.Want(f.Do("PUT", prodManifests+"evidence", m.Body, f.As("ci")), 201, "")
		}
		log := leaderLog{apitest.HoldUp[fsm.DeleteManifest](node.Log, tag), func(fsm.Command) error { return nil }}

		ctx, cancel := context.WithTimeout(f.Context(), 30*time.Hour)
		defer cancel()

		config := images.Config{State: node.State.State, Log: log, Logger: slog.New(slog.DiscardHandler)}
		f.Must(nil, images.New(config).Run(ctx))

		f.Must(node.State.ResolveTag("prod/app", "evidence"))
	})
}

func TestLeftoversOfOneTeamGetOnlyItsShareOfTime(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		expireUntagged(f.Fixture)
		f.setPolicy(client.Policy{Undo: "1h"})
		node := f.Nodes[0]

		platform := f.push(apitest.Runnable(""))
		for range 5 {
			f.rebuild("main", platform)
		}

		deletions := make(map[uint32]int)
		log := leaderLog{node.Log, func(cmd fsm.Command) error {
			if _, isDeletion := fsm.Unwrap(cmd).(fsm.DeleteManifest); isDeletion {
				hour, _ := node.State.Hour()
				deletions[hour]++
				synctest.Sleep(20 * time.Second)
			}
			return nil
		}}

		ctx, cancel := context.WithTimeout(f.Context(), 30*time.Hour)
		defer cancel()

		config := images.Config{State: node.State.State, Log: log, Logger: slog.New(slog.DiscardHandler)}
		f.Must(nil, images.New(config).Run(ctx))

		if got := slices.Sorted(maps.Values(deletions)); !slices.Equal(got, []int{2, 2}) {
			f.Errorf("the four slow deletions are spread over the hours as %v, want two in each", got)
		}
	})
}

func TestInterruptedPurgeRemovesTheAttestationToo(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		node := f.Nodes[0]
		platform := f.push(apitest.Runnable(""))
		leaked := f.rebuild("leaked", platform)
		f.rebuild("main", platform)

		ctx := apitest.LeaveAfter(f.Context(), 1)
		_, err := node.Images.Repositories.Purge(ctx, propose.Internal("a test"), "prod/app", leaked.index)
		if !errors.Is(err, late.ErrAbandoned) || node.Images.Inspector.Has("prod/app", leaked.attestation) {
			f.Errorf("the purge = %v, want it to remove the attestation before it fails with ErrAbandoned", err)
		}
	})
}

func TestLateCopyDoesNotUndoAPurge(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		f.AddUpstream("example.org", client.UpstreamSettings{"url": "http://127.0.0.1:1"})
		node := f.Nodes[0]
		caller := propose.Internal(fsm.ByUpstream + "example.org")

		index := image.Index{}.Build()
		put := fsm.PutManifest{
			Repo: "example.org/app", Digest: index.Digest, MediaType: index.MediaType, Body: index.Body, Tags: []oci.Tag{"1"},
		}
		cmd := fsm.CopyManifest{Upstream: "example.org", Put: put}

		// Another node caches the same image, and an administrator purges it.
		node.UseLog(apitest.HoldUp[fsm.CopyManifest](node.Log, func() {
			f.Propose(cmd)
			f.Must(node.Images.Repositories.Purge(f.Context(), caller, put.Repo, put.Digest))
		}))

		_, err := node.Images.Gate.ProposeContent(f.Context(), caller, cmd)
		if err == nil || !strings.Contains(err.Error(), "purged") || node.Images.Inspector.Has(put.Repo, put.Digest) {
			f.Errorf("the late copy of a purged image = %v, want a refusal that names the purge", err)
		}
	})
}
