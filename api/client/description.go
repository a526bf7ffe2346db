package client

// RepositoryTexts holds what has been written about a repository.
type RepositoryTexts struct {
	// Description is a summary in one line of plain text. It is empty if none has been set.
	Description string `json:"description"`
	// Readme is the README as Markdown. It is empty if none has been set.
	Readme string `json:"readme"`
}

// RepositoryChange changes the texts of a repository. An omitted text stays unchanged, and an empty one is removed.
type RepositoryChange struct {
	// Repository is the name of an existing repository.
	Repository string `json:"repository"`
	// Description is one line of plain text, with at most 200 characters.
	Description *string `json:"description,omitempty"`
	// Readme is at most 64 KiB of Markdown.
	Readme *string `json:"readme,omitempty"`
}

func (r RepositoryChange) target() string {
	return summarize(r.Repository,
		Setting{Name: "description", Field: &r.Description, Syntax: Document},
		Setting{Name: "readme", Field: &r.Readme, Syntax: Document},
	)
}

func (r RepositoryChange) repo() string { return r.Repository }

var (
	// GetReadme returns the description and the README of a repository.
	GetReadme = Call[RepositoryName, RepositoryTexts]{
		Path:  "/repository/readme",
		Right: MayPull,
		Repo:  RepositoryName.repo,
		Read:  true,
	}

	// SetRepository changes the description or the README of a repository, which may be a mirrored one.
	SetRepository = Call[RepositoryChange, None]{
		Path:   "/repository/set",
		Right:  MayPush,
		Repo:   RepositoryChange.repo,
		Target: RepositoryChange.target,
	}
)
