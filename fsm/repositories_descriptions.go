package fsm

import (
	"strings"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// maxDescription is the maximum size of a repository's description, in bytes. Package images has a lower limit.
const maxDescription = 1 << 10

// These names follow the repository's ID in the keys of tableDescriptions.
const (
	fieldDescription = "description"
	fieldReadme      = "readme"
)

// DescribeRepository changes a repository's description, its README, or both. A nil text stays unchanged, and an empty
// one is removed. The texts follow the repository when it is renamed, deleted or restored, and are removed with it.
//
// The command is refused with ErrNameUnknown if the repository doesn't exist, and with ErrCommandInvalid if a text is
// too long or contains a zero byte. From level 3 on, it is refused with ErrQuota if longer texts would exceed a quota.
type DescribeRepository struct {
	Repo                oci.Repo
	Description, Readme *string
}

func (cmd DescribeRepository) apply(c *change) (Result, error) {
	if !isStorableText(cmd.Description, maxDescription) || !isStorableText(cmd.Readme, MaxReadme) {
		return nil, ErrCommandInvalid
	}

	repo := findRepo(c.tx, cmd.Repo)
	if repo == 0 {
		return nil, ErrNameUnknown
	}

	growth := c.growthOf(repo.key(fieldDescription), cmd.Description) + c.growthOf(repo.key(fieldReadme), cmd.Readme)
	if growth > 0 && storedLevel(c.tx) >= levelAccounting {
		c.quotas.mirroring = hasUpstream(c.tx, c.peekRepo(repo).Upstream)
		if err := c.quotas.check(cmd.Repo, growth); err != nil {
			return nil, err
		}
	}

	c.chargeMetadata(repo, growth)
	c.replaceText(repo.key(fieldDescription), cmd.Description)
	c.replaceText(repo.key(fieldReadme), cmd.Readme)
	return Done{}, nil
}

// isStorableText reports whether a text has at most limit bytes, and can't be mistaken for largeMark.
func isStorableText(text *string, limit int) bool {
	return text == nil || (len(*text) <= limit && !strings.Contains(*text, "\x00"))
}

// growthOf returns by how many bytes a text is longer than the one that it replaces.
func (c *change) growthOf(k []byte, text *string) int64 {
	if text == nil {
		return 0
	}
	return int64(len(*text) - len(c.get(tableDescriptions, k)))
}

func (c *change) replaceText(k []byte, text *string) {
	if text == nil {
		return
	}

	c.del(tableDescriptions, k)
	if *text != "" {
		c.putLarge(tableDescriptions, k, []byte(*text))
	}
}

// Readme returns a repository's README as Markdown, or "" if it has none. It returns ErrNameUnknown if the repository
// doesn't exist. The description is part of RepoInfo.
func (s *State) Readme(name oci.Repo) (string, error) {
	return s.query(func(tx *bolt.Tx) (string, error) {
		repo := findRepo(tx, name)
		if repo == 0 {
			return "", ErrNameUnknown
		}

		return string(valueOf(tx, tableDescriptions, repo.key(fieldReadme))), nil
	})
}
