package image

import (
	"strings"
	"testing"

	"pier/api/client"
)

// Repeated rollbacks of a tag must go to ever older images. Each key is a tag's history, oldest first, in which < marks
// a rollback and - a deletion. The value is the image that the next rollback must choose.
func TestRepeatedRollbacksChooseOlderImages(t *testing.T) {
	for history, want := range map[string]string{
		"a": "", "a b c": "b", "a b c <b": "a", "a b c <b <a": "", "a b c <b d": "b", "a b c <b d <b": "a",
		"a b a": "b", "a b -": "b", "a b - <b": "a", "a b - b": "a", "a b c <a <c": "a", "a b c <b -": "b", "-": "",
	} {
		var moves []client.Move
		for step := range strings.FieldsSeq(history) {
			moves = append([]client.Move{{Digest: strings.Trim(step, "<-"), Returned: step[0] == '<'}}, moves...)
		}
		if got, err := chooseMove(moves, ""); got.Digest != want || (err == nil) != (want != "") {
			t.Errorf("with the tag history %q, the rollback chose %q, want %q (error: %v)", history, got.Digest, want, err)
		}
	}
}
