package registries

import (
	"fmt"
	"strings"
	"testing"
)

func TestImportNamesAManifestThatMayBeAReferrer(t *testing.T) {
	for name, damage := range map[string]func(files tree, file string){
		"truncated": func(files tree, file string) { files[file] = files[file][:10] },
		"too large": func(files tree, file string) { files[file] = make([]byte, 5<<20) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, s importSite) {
				first, second := imageOfYear(2020, layer()), imageOfYear(2021, layer())
				intact, damaged, deleted := newSignature(first), newSignature(second), imageOfYear(2022, layer())

				files := tree{}.distribution("app", map[string]object{
					"v1": first, "v2": second, "@1": intact, "@2": damaged, "@3": deleted,
				})
				damage(files, dataFile(damaged))
				delete(files, dataFile(deleted))

				result := s.runImport(files.write(t), selecting("", "app:v*"))
				s.wantImages("app", map[string]object{"v1": first, "v2": second})

				notes := fmt.Sprint(result.Notes)
				if !strings.Contains(notes, "can't be read: "+damaged.Digest.String()+"}") {
					t.Errorf("the import's notes = %s, want one that names only %s", notes, damaged.Digest)
				}
				if s.countMissing([]object{intact}) > 0 {
					t.Error("the other image's signature is missing, want it imported")
				}
			})
		})
	}
}
