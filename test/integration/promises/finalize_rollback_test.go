package promises

import (
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// Rollbacks and restores from a backup set fields of level 6, but must keep working during the upgrade.
func TestUndoingWorksBeforeTheFinalization(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startPreviousVersion(t, 1)
		admin := c.Nodes[0].Control()

		var pushed []harness.Image
		for range 3 {
			img := harness.NewImage("team/app", "live", 1000)
			c.Must(c.Nodes[0].Push(img))
			pushed = append(pushed, img)
		}

		for _, want := range []harness.Image{pushed[1], pushed[0]} {
			moves, err := client.TagHistory.Do(t.Context(), admin, client.TagRequest{Repository: "team/app", Tag: "live"})
			c.Must(err)

			i := client.PreviousMove(moves)
			if i < 0 || moves[i].Digest != want.Digest.String() {
				t.Fatalf("a rollback chooses the entry %d of %+v, want that of %s", i, moves, want.Digest)
			}
			c.Must(client.SetTags.Run(t.Context(), admin, client.SetTagsRequest{
				Repository: "team/app", Digest: moves[i].Digest, Tags: []string{"live"}, Replace: true, Rollback: true,
			}))
		}

		saved, p := backUpToDir(c, t.TempDir())
		_, err := saved.RestoreRepositories(t.Context(), p, "team/app", "team/copy", admin, noProgress)
		c.Must(err)
		wantLevel(c, "after the restore", previousLevel)
	})
}
