package client

import "slices"

// PreviousMove returns the index of the history entry that a plain rollback returns to, or -1 if there is none.
//
// Repeated rollbacks must go further back instead of alternating between two images. So the history is replayed on a
// stack, oldest entry first: a move adds its image, and a rollback first pops the images that it has undone.
func PreviousMove(moves []Move) int {
	var stack []int
	seen := make(map[string]bool)

	for i, m := range slices.Backward(moves) {
		if m.Digest == "" {
			continue
		}

		// While a quota is full, a rollback replaces the entry that it returns to. It has still undone the image before it.
		followsImage := i+1 < len(moves) && moves[i+1].Digest != ""
		if m.Rollback && !seen[m.Digest] && followsImage {
			stack = stack[:len(stack)-1]
		}
		seen[m.Digest] = true

		for depth, earlier := range slices.Backward(stack) {
			if moves[earlier].Digest == m.Digest && m.returnsBy(len(stack)-1-depth) {
				stack = stack[:depth]
				break
			}
		}
		stack = append(stack, i)
	}

	// Skip the tag's current image. A deleted tag has no current image, so it rolls back to its most recent image.
	if len(stack) > 0 && moves[0].Digest != "" {
		stack = stack[:len(stack)-1]
	}

	if len(stack) == 0 {
		return -1
	}

	return stack[len(stack)-1]
}

// returnsBy reports whether a move undoes the given number of steps that followed an earlier move to the same image.
//
// Histories from before command level 6 mark `pier image tag` like a rollback. Such an entry counts as a rollback only
// if it went exactly where a plain rollback would have gone.
func (m Move) returnsBy(steps int) bool {
	return steps == 0 || m.Rollback || (m.Returned && steps == 1)
}
