package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

const (
	// layoutCache is the file in a layout that saves the next backup from parsing the manifests of an unchanged
	// repository. Its first line is the result of layoutContent.checksum, and the other lines list the manifests.
	layoutCache = "pier-layout.cache"
	// layoutCacheVersion must change whenever buildLayout starts to produce another result for the same repository.
	layoutCacheVersion = 2
)

// layoutContent is what a repository contributes to its OCI layout.
type layoutContent struct {
	index     []byte // the content of index.json
	manifests []byte // a "DIGEST SIZE" line for each manifest
	complete  bool   // no image was left out
}

// checksum ties the content to the fingerprint of the repository that it was built from.
func (c layoutContent) checksum(fingerprint []byte) []byte {
	return fmt.Appendf(nil, "%d %x %x %x",
		layoutCacheVersion, fingerprint, sha256.Sum256(c.index), sha256.Sum256(c.manifests))
}

// writeLayout writes the OCI layout of one repository to a folder, and adds its manifests to the backup.
func (r *run) writeLayout(ctx context.Context, state *fsm.State, name oci.Repo, to layouts, folder string) error {
	fingerprint, err := state.Fingerprint(name)
	if err != nil {
		return err
	}

	if index, ok := r.reuseLayout(ctx, folder, fingerprint); ok {
		return to.layout(ctx, folder, index) // This restores the layout's other files if they are missing.
	}

	content, err := r.buildLayout(ctx, state, name)
	if err != nil {
		return err
	}
	if err := to.layout(ctx, folder, content.index); err != nil {
		return err
	}

	dir, isDirectory := to.(directory)
	isReusable := content.complete && !slices.Contains(r.damagedRepos, name)
	if !isDirectory || !isReusable || !ownsLayout(ctx, dir, folder) {
		return nil
	}

	root, file, err := dir.root(path.Join(folder, layoutCache))
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()

	return createIn(root, file, slices.Concat(content.checksum(fingerprint), []byte("\n"), content.manifests))
}

// reuseLayout adds the manifests of an existing layout to the backup, and returns its index.json. It returns false if
// the repository has changed, or if the cache, the index or the file of a manifest is missing or damaged.
func (r *run) reuseLayout(ctx context.Context, folder string, fingerprint []byte) ([]byte, bool) {
	var cache, index bytes.Buffer
	if err := copyFile(ctx, &cache, r.to, path.Join(folder, layoutCache)); err != nil {
		return nil, false
	}
	if err := copyFile(ctx, &index, r.to, path.Join(folder, "index.json")); err != nil {
		return nil, false
	}

	checksum, manifests, _ := bytes.Cut(cache.Bytes(), []byte("\n"))
	content := layoutContent{index: index.Bytes(), manifests: manifests}
	if !bytes.Equal(checksum, content.checksum(fingerprint)) {
		return nil, false
	}

	err := parseList(bytes.NewReader(manifests), func(d digest.Digest, size int64) error {
		if !r.keep(d, size) {
			return fs.ErrNotExist
		}
		return nil
	})
	return content.index, err == nil
}
