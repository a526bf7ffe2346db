package images

import (
	"strings"
	"testing"

	"pier/api/client"
)

// A history lists the images from the oldest to the newest. < marks a rollback, and - is a deletion.
func TestRollbackGoesFurtherBack(t *testing.T) {
	for history, want := range map[string]string{
		"a": "", "a b c": "b", "a b c <b": "a", "a b c <b <a": "", "a b c <b d": "b", "a b c <b d <b": "a",
		"a b a": "b", "a b -": "b", "a b - <b": "a", "a b - b": "a", "a b c <a <c": "a", "a b c <b -": "b", "-": "",
	} {
		var moves []client.Move
		for _, step := range strings.Fields(history) {
			moves = append([]client.Move{{Digest: strings.Trim(step, "<-"), Returned: step[0] == '<'}}, moves...)
		}
		if got, err := chooseMove(moves, ""); got.Digest != want || (err == nil) != (want != "") {
			t.Errorf("after %s the tag goes back to %q, want %q: %v", history, got.Digest, want, err)
		}
	}
}
