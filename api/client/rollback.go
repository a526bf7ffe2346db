package client

import "slices"

// PreviousMove returns the index of the history entry that a plain rollback returns to, or -1 if there is none.
//
// Repeated rollbacks must go further back instead of alternating between two images. So the history is replayed on a
// stack, oldest entry first: a push adds its image, and a rollback pops the images that it has undone.
func PreviousMove(moves []Move) int {
	var stack []int
	for i, m := range slices.Backward(moves) {
		if m.Digest == "" {
			continue
		}

		for depth, earlier := range slices.Backward(stack) {
			isTop := depth == len(stack)-1
			if moves[earlier].Digest == m.Digest && (m.Returned || isTop) {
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
