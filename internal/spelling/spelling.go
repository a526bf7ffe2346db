package spelling

// Closest returns the known name that is most similar to name, or "" if each differs by more than maxEdits inserted,
// deleted or replaced bytes. Of equally similar names, it returns the first in byte order.
func Closest(name string, known []string, maxEdits int) string {
	best := ""
	bestDistance := maxEdits

	for _, candidate := range known {
		distance := editDistance(name, candidate)
		winsTie := distance == bestDistance && (best == "" || candidate < best)
		if distance < bestDistance || winsTie {
			best = candidate
			bestDistance = distance
		}
	}

	return best
}

// Correct is like Closest, but allows only for a slip such as two swapped letters. Use it for names that may well be
// right, where a far-fetched suggestion would mislead.
func Correct(name string, known ...string) string {
	return Closest(name, known, min(2, len(name)/2))
}

// editDistance returns the Levenshtein distance between a and b: the number of bytes that must be inserted, deleted or
// replaced to turn one into the other. It uses the Wagner-Fischer algorithm, and keeps only one row of the matrix.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1

		for j := range len(b) {
			replace := diagonal
			if a[i] != b[j] {
				replace++
			}

			above := row[j+1]
			row[j+1] = min(replace, row[j]+1, above+1)
			diagonal = above
		}
	}

	return row[len(b)]
}
