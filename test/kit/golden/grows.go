package golden

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Inventory lists the names that users' scripts and files rely on, such as the flags of each command. It maps a
// subject to its names, which must not contain spaces.
type Inventory map[string][]string

// Add adds names to a subject.
func (i Inventory) Add(subject string, names ...string) {
	i[subject] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(i[subject], names))))
}

// Grows checks that an inventory has exactly the names in the golden file NAME.txt. With update, it adds new names
// to that file. It never removes a name, so a name that was removed or renamed keeps failing the test.
func Grows(t *testing.T, name string, current Inventory, update bool) {
	t.Helper()

	path := filepath.Join("testdata", "formats", name+".txt")
	recorded := readInventory(t, path)

	for _, loss := range recorded.without(current) {
		t.Errorf("%s no longer exists, but scripts rely on it; keep it beside any new name (see %s)", loss, path)
	}

	if !update {
		for _, addition := range current.without(recorded) {
			t.Errorf("%s is new; add it to %s by running this test with -update", addition, path)
		}
		return
	}

	for subject, names := range current {
		recorded.Add(subject, names...)
	}
	writeInventory(t, path, recorded)
}

// without describes the names in i that other lacks.
func (i Inventory) without(other Inventory) []string {
	var rest []string
	for _, subject := range slices.Sorted(maps.Keys(i)) {
		for _, name := range i[subject] {
			if !slices.Contains(other[subject], name) {
				rest = append(rest, subject+": "+name)
			}
		}
	}

	return rest
}

const inventoryHeader = `# The names that users rely on, since version 0.5.0. Run the test with -update to add new ones.
# Delete a name only if it is provisional or internal, or has never been released.
`

// readInventory reads a file in which each subject is followed by its names, on indented lines.
func readInventory(t *testing.T, path string) Inventory {
	t.Helper()

	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}

	inventory := Inventory{}
	subject := ""
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, " ") {
			inventory.Add(subject, strings.Fields(line)...)
		} else {
			subject = strings.TrimSpace(line)
		}
	}

	return inventory
}

func writeInventory(t *testing.T, path string, inventory Inventory) {
	t.Helper()

	text := []byte(inventoryHeader)
	for _, subject := range slices.Sorted(maps.Keys(inventory)) {
		if names := inventory[subject]; len(names) > 0 {
			text = fmt.Appendf(text, "%s\n  %s\n", subject, strings.Join(names, " "))
		}
	}

	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, text, 0o644)); err != nil {
		t.Fatal(err)
	}
}
