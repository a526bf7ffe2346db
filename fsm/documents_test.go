package fsm

import (
	"errors"
	"path/filepath"
	"testing"
)

func TestDocumentCommandsRefuseOutdatedGenerations(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	first := must(t, s, AddDocument{Document: Document{Kind: KindWebhook, Name: "a"}}).(DocumentResult).Generation
	second := Document{Kind: KindWebhook, Name: "b"}

	for _, cmd := range []Command{
		AddDocument{Document: second},
		PauseWebhook{Name: "a", Expected: first + 1, Paused: true},
		PauseWebhook{Name: "b", Paused: true},
	} {
		if _, err := do(t, s, cmd); !errors.Is(err, ErrDocumentChanged) {
			t.Errorf("applying %+v = %v, want %v", cmd, err, ErrDocumentChanged)
		}
	}

	must(t, s, AddDocument{Document: second, Newest: first})
	must(t, s, PauseWebhook{Name: "a", Expected: first, Paused: true})
}

// A change of a document needs its current generation, or Overwrite. Changes of providers and trust rules change the
// version of Access.
func TestDocumentChangesCheckGenerationsAndUpdateTheAccessVersion(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	version := s.AccessVersion
	refused := func(c Command, want error) {
		t.Helper()
		if _, err := do(t, s, c); !errors.Is(err, want) {
			t.Errorf("%+v returned %v, want %v", c, err, want)
		}
	}
	doc := func(kind, name, body string) Document { return Document{Kind: kind, Name: name, Body: []byte(body)} }

	first := must(t, s, PutDocument{Document: doc(KindProvider, "corp", "1")}).(DocumentResult).Generation
	if v := version(); v == 0 || v != first {
		t.Errorf("access version after adding a provider = %d, want its nonzero generation %d", v, first)
	}
	must(t, s, PutDocument{Document: doc(KindACME, "corp", "x"), Overwrite: true})
	must(t, s, PutDocument{Document: doc(KindACME, "account", "y"), Overwrite: true})
	if version() != first {
		t.Error("an ACME document changed the version of Access, want it unchanged")
	}
	refused(PutDocument{Document: doc(KindProvider, "corp", "2")}, ErrDocumentExists)
	refused(PutDocument{Document: doc(KindProvider, "corp", "2"), Expected: first + 1}, ErrDocumentChanged)
	refused(PutDocument{Document: doc(KindProvider, "other", "2"), Expected: first}, ErrDocumentUnknown)
	refused(PutDocument{Document: doc("", "other", "2")}, ErrIDInvalid)
	refused(PutDocument{Document: Document{Kind: "k", Name: "n", Body: make([]byte, maxDocument+1)}}, ErrDocumentTooBig)
	must(t, s, PutDocument{Document: Document{Kind: "k", Name: "n", Body: make([]byte, maxDocument)}})
	over := must(t, s, PutDocument{Document: doc(KindProvider, "corp", "1"),
		Overwrite: true}).(DocumentResult).Generation
	second := must(t, s, PutDocument{Document: doc(KindProvider, "corp", "2"),
		Expected: over}).(DocumentResult).Generation

	d, ok, err := s.Document(KindProvider, "corp")
	if err != nil || !ok || string(d.Body) != "2" || d.Generation != second {
		t.Errorf("Document = %+v, %v, %v; want the body 2 and generation %d", d, ok, err, second)
	}
	if all, err := s.Documents(KindACME); err != nil || len(all) != 2 || all[0].Name != "account" ||
		string(all[1].Body) != "x" {
		t.Errorf("ACME documents = %+v, %v; want account and corp", all, err)
	}
	if a, err := s.Access(); err != nil || len(a.Providers) != 1 || len(a.Trusts) != 0 {
		t.Errorf("providers = %+v, %v; want one provider and no trust rules", a.Providers, err)
	}
	refused(DeleteDocument{Kind: KindProvider, Name: "corp", Expected: first}, ErrDocumentChanged)
	must(t, s, DeleteDocument{Kind: KindProvider, Name: "corp", Expected: second})
	if version() <= second {
		t.Error("deleting a provider didn't raise the version of Access")
	}
	refused(DeleteDocument{Kind: KindProvider, Name: "corp"}, ErrDocumentUnknown)
	must(t, s, PutDocument{Document: doc(KindTrust, "ci", "1")})
	trusts := version()
	if a, err := s.Access(); err != nil || len(a.Trusts) != 1 || trusts != s.AppliedIndex() {
		t.Errorf("access version %d has the trust rules %+v, %v; want one rule, and the applied index as the version",
			trusts, a.Trusts, err)
	}
	must(t, s, DeleteDocument{Kind: KindACME, Name: "corp"})
	if version() != trusts {
		t.Error("the deletion of an ACME document changed the version of Access, want it unchanged")
	}
	if _, ok, err := s.Document(KindACME, "corp"); ok || err != nil {
		t.Errorf("the deleted document was found or its lookup failed (%v), want it absent", err)
	}
}
