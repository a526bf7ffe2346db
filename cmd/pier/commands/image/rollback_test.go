package image

import (
	"strings"
	"testing"

	"pier/api/client"
)

// Repeated rollbacks of a tag must go to ever older images. Each key is a tag's history, oldest first, in which < marks
// a rollback, - a deletion, and ? a move by the admin API before command level 6. The value is the image that the next
// rollback must choose.
func TestRepeatedRollbacksChooseOlderImages(t *testing.T) {
	for history, want := range map[string]string{
		"a": "", "a b c": "b", "a b c <b": "a", "a b c <b <a": "", "a b c <b d": "b", "a b c <b d <b": "a",
		"a b a": "b", "a b -": "b", "a b - <b": "a", "a b - b": "a", "a b c <a <c": "a", "a b c <b -": "b", "-": "",
		"a b c d b": "d", "a b c ?b": "a", "a b c ?b ?a": "", "?a ?b ?c ?d ?b": "d", "a b - ?b": "a", "a b c ?b <a": "",
		// While a quota is full, a rollback replaces the earlier entry of its image.
		"a c <b": "a", "c <b <a": "", "a d <c <b": "a", "a - <b": "a", "<a": "",
	} {
		var moves []client.Move
		for step := range strings.FieldsSeq(history) {
			move := client.Move{Digest: strings.Trim(step, "<?-"), Rollback: step[0] == '<'}
			move.Returned = move.Rollback || step[0] == '?'
			moves = append([]client.Move{move}, moves...)
		}
		if got, err := chooseMove(moves, ""); got.Digest != want || (err == nil) != (want != "") {
			t.Errorf("with the tag history %q, the rollback chose %q, want %q (error: %v)", history, got.Digest, want, err)
		}
	}
}
