package registries

import (
	"testing"

	"pier/api/client"
	"pier/images/transfer"
)

func TestImportFromPierDoesNotPinGarbage(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		replaced, running := imageOfYear(2020), imageOfYear(2021)
		for _, o := range []object{replaced, running, imageOfYear(2022)} {
			s.push("app", map[string]object{"1": o})
		}

		report := client.InUseRequest{Name: "prod", Images: []string{"app@" + running.Digest.String()}}
		s.Must(client.SetInUse.Run(t.Context(), s.Nodes[0].Control(), report))

		limit := client.Policy{Pattern: "**", KeepUntagged: "1h"}
		s.Must(client.SetPolicy.Run(t.Context(), s.Nodes[0].Control(), limit))

		fromPier := &migration{importSite: s, url: s.Nodes[0].URL()}
		result, err := fromPier.importWith(selecting("new", "app"))
		s.Must(err)
		wantNote(t, result.Omissions, "may expire here too")
		s.wantKept("new", replaced, false)
		s.wantKept("new", running, true)

		// Report the pinned image as in use. Garbage collection must still succeed.
		report.Images = []string{"new@" + running.Digest.String()}
		s.Must(client.SetInUse.Run(t.Context(), s.Nodes[0].Control(), report))
		s.Must(client.Collect.Run(t.Context(), s.Nodes[0].Control(), client.CollectRequest{Repository: "new"}))
		s.wantKept("new", running, true)
	})
}

func TestSupersededFallbackIndexIsNotPinned(t *testing.T) {
	signed := imageOfYear(2020)
	fallback := index(newSignature(signed))
	dir := tree{}.distribution("app", map[string]object{"1": signed, "@": fallback}).write(t)

	inBubble(t, func(_ *testing.T, s importSite) {
		s.runImport(dir, transfer.Options{})
		s.wantKept("app", fallback, false)
	})
}
