package transfer_test

import (
	"testing"

	"pier/api/client"
	"pier/images/transfer"
)

func TestImportFromPierDoesNotPinGarbage(t *testing.T) {
	inBubble(t, func(t *testing.T, s site) {
		replaced, running := image(2020), image(2021)
		for _, o := range []object{replaced, running, image(2022)} {
			s.push("app", map[string]object{"1": o})
		}

		report := client.InUseRequest{Name: "prod", Images: []string{"app@" + running.Digest.String()}}
		s.Must(client.SetInUse.Run(t.Context(), s.Nodes[0].Control(), report))

		fromPier := &migration{site: s, url: s.Nodes[0].URL()}
		result, err := fromPier.importWith(selecting("new", "app"))
		s.Must(err)
		wantNote(t, result.Omissions, "will expire here too")
		s.keeps("new", replaced, false)
		s.keeps("new", running, true)

		// A pinned image that is in use doesn't stand in the way of garbage collection.
		report.Images = []string{"new@" + running.Digest.String()}
		s.Must(client.SetInUse.Run(t.Context(), s.Nodes[0].Control(), report))
		s.Must(client.Collect.Run(t.Context(), s.Nodes[0].Control(), client.CollectRequest{Repository: "new"}))
		s.keeps("new", running, true)
	})
}

func TestSupersededFallbackIndexIsNotPinned(t *testing.T) {
	signed := image(2020)
	fallback := index(signature(signed))
	dir := tree{}.distribution("app", map[string]object{"1": signed, "@": fallback}).write(t)

	inBubble(t, func(_ *testing.T, s site) {
		s.imports(dir, transfer.Options{})
		s.keeps("app", fallback, false)
	})
}
