package api

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// rollBackToTheStart rolls the tag live back for as long as its history marks a previous image, and names those.
func rollBackToTheStart(f *apitest.Fixture, images map[string]string) string {
	var visited []string
	for len(visited) < 10 {
		var moves []client.Move
		history := f.Do("GET", "/api/v1/tag/history?repository=team/app&tag=live", nil, f.As("root"))
		f.Must(nil, json.Unmarshal(f.Want(history, 200, "").Content, &moves))

		i := slices.IndexFunc(moves, func(move client.Move) bool { return move.Previous })
		if i < 0 {
			break
		}

		f.Want(f.Admin("/tag/set?repository=team/app", client.SetTagsRequest{
			Repository: "team/app", Digest: moves[i].Digest, Tags: []string{"live"}, Replace: true, Rollback: true,
		}), 200, "")

		for name, d := range images {
			if d == moves[i].Digest {
				visited = append(visited, name)
			}
		}
	}
	return strings.Join(visited, " ")
}

func TestRollbacksRetraceTheMovesOfAnyTool(t *testing.T) {
	tools := map[string]func(f *apitest.Fixture, d string){
		"a push": func(f *apitest.Fixture, d string) {
			m, err := f.Nodes[0].State.Manifest("team/app", digest.Digest(d))
			f.Must(m, err)
			f.Propose(fsm.PutManifest{
				Repo: "team/app", Digest: m.Digest, MediaType: m.MediaType, Body: m.Body, Tags: []oci.Tag{"live"},
			})
		},
		"the admin API": func(f *apitest.Fixture, d string) {
			request := client.SetTagsRequest{Repository: "team/app", Digest: d, Tags: []string{"live"}, Replace: true}
			f.Want(f.Admin("/tag/set?repository=team/app", request), 200, "")
		},
	}

	for tool, point := range tools {
		for history, want := range map[string]string{"a b c d b": "d c b a", "a b a": "b a"} {
			bubble.Run(t, history+" by "+tool, func(t *testing.T) {
				f := apitest.WithPages(t, 1, nil)
				images := pushVersions(f, "team/app", "a", "b", "c", "d")
				f.User("root", "admin:**")
				for name := range strings.FieldsSeq(history) {
					point(f, images[name])
				}

				if got := rollBackToTheStart(f, images); got != want {
					t.Errorf("rollbacks go to %q, want %q", got, want)
				}
			})
		}
	}
}

func TestRollbacksKeepGoingBackWhileTheQuotaIsFull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		names := strings.Fields("a b c d e")
		images := pushVersions(f, "team/app", names...)
		f.User("root", "admin:**")
		for _, name := range names {
			d := digest.Digest(images[name])
			f.Propose(fsm.RestoreManifest{Repo: "team/app", Digest: d, Tags: []oci.Tag{"live"}, Replace: true})
		}
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/**", Quota: 1}})

		if got, want := rollBackToTheStart(f, images), "d c b a"; got != want {
			t.Errorf("rollbacks go to %q, want %q", got, want)
		}
	})
}
