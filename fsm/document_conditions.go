package fsm

import "slices"

// AddDocument creates a document like PutDocument, but is refused with ErrDocumentChanged if any document of the same
// kind was stored after the caller listed them. Concurrent requests therefore can't exceed a limit on their number.
type AddDocument struct {
	Document Document
	// Newest is the highest Generation among the documents that the caller has listed.
	Newest uint64
}

// Level returns 2, because version 0.1.0 doesn't know the command.
func (AddDocument) Level() int { return 2 }

func (cmd AddDocument) apply(c *change) (Result, error) {
	existing, err := recordsOf[Document](c.tx, bucketDocuments, prefix(cmd.Document.Kind))
	c.noteError(err)

	isUnseen := func(doc Document) bool { return doc.Generation > cmd.Newest }
	if slices.ContainsFunc(existing, isUnseen) {
		return nil, ErrDocumentChanged
	}

	return PutDocument{Document: cmd.Document}.apply(c)
}

// PauseWebhook pauses or resumes a webhook. The command is refused with ErrDocumentChanged unless the webhook has the
// Expected generation, so that it can't affect another webhook that has taken over the name.
type PauseWebhook struct {
	Name     string
	Expected uint64
	Paused   bool
}

// Level returns 2, because version 0.1.0 doesn't know the command.
func (PauseWebhook) Level() int { return 2 }

func (cmd PauseWebhook) apply(c *change) (Result, error) {
	var hook Document
	exists := c.getRecord(bucketDocuments, key(KindWebhook, cmd.Name), &hook)
	if !exists || hook.Generation != cmd.Expected {
		return nil, ErrDocumentChanged
	}

	k := key(KindPaused, cmd.Name)
	if cmd.Paused {
		c.putRecord(bucketDocuments, k, &Document{Kind: KindPaused, Name: cmd.Name, Generation: c.index})
	} else {
		c.del(bucketDocuments, k)
	}

	return Done{}, nil
}
