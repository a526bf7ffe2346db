package transfer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"pier/internal/disk"
)

// ExportOptions control an Export.
type ExportOptions struct {
	// Patterns select the repositories and tags to export; see Selection.Patterns.
	Patterns []string
	// Digests names untagged images to include; see Selection.Digests.
	Digests []string
	// Since is the path of an earlier bundle. If it is set, the new bundle omits what that bundle and its predecessors
	// have delivered.
	Since string
	// DryRun counts what would be exported, without writing a file.
	DryRun bool
	// Progress is called after each step, by one goroutine at a time. It may be nil.
	Progress func(Result)
}

// Exported describes the bundle that Export wrote.
type Exported struct {
	Result
	// After names the bundle that has to be imported before this one, if there is any.
	After string `json:"after,omitempty"`
}

// Export writes a bundle: a tar archive with an OCI layout and a list of changes. The file appears only once it is
// complete. Images that fail are listed in the result and left out, so that the next bundle tries them again.
//
// Export fails if no image can be exported, if the transfer ends early, or if the file exists and isn't a bundle.
func Export(ctx context.Context, from Cluster, file string, o ExportOptions) (Exported, error) {
	// The temporary directory may be in memory, so only a dry run uses it.
	dir := filepath.Dir(file)
	if o.DryRun {
		dir = os.TempDir()
	}

	scratch, err := newScratchFile(dir)
	if err != nil {
		return Exported{}, err
	}
	defer func() { _ = scratch.file.Close() }()

	earlier := newLedger(scratch, "")
	if o.Since != "" {
		if err := readBundle(ctx, o.Since, earlier.read); err != nil {
			return Exported{}, err
		}
	}

	if err := checkReplaceable(ctx, file, o.Since); err != nil {
		return Exported{}, err
	}

	var exported Exported
	write := func(f *os.File) error {
		w, err := newBundleWriter(f, filepath.Base(file), earlier)
		if err != nil {
			return err
		}

		exported, err = fillBundle(ctx, from, w, o)
		return err
	}

	if o.DryRun {
		err = write(nil)
	} else {
		err = disk.WriteSharedFile(file, write)
	}
	return exported, err
}

// fillBundle copies the selected images into a bundle, and completes the bundle.
func fillBundle(ctx context.Context, from Cluster, w *bundleWriter, o ExportOptions) (Exported, error) {
	source := incrementalSource{clusterSource: clusterSource{from}, earlier: w.earlier.blobs}
	result, err := Copy(ctx, source, w, Options{
		Patterns: o.Patterns,
		Digests:  o.Digests,
		Partial:  WithoutManifests,
		// Most untagged images have been deleted or replaced, and shouldn't leave the site.
		SkipUntagged: true,
		Replace:      true,
		Progress:     o.Progress,
		// The writer has to see everything that is still in use, so that it can drop the rest from the bundle's list.
		Thorough: true,

		onCopied: w.finishRepository,
	})
	exported := Exported{Result: result}
	if err != nil {
		return exported, err
	}

	succeeded := result.Added + result.Moved + result.Unchanged + result.Untagged
	if result.Failed > 0 && succeeded == 0 {
		return exported, fmt.Errorf("%s: %w", result.Failures[0].Image, result.Failures[0].Err)
	}

	err = w.finish(ctx, &exported)
	return exported, err
}

// readBundle opens the bundle at a path, and calls read to read its list.
func readBundle(ctx context.Context, name string, read func(context.Context, files) error) error {
	in, err := openFiles(ctx, name)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }()

	err = read(ctx, in)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is truncated, or is not a bundle from `pier export`", name)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// checkList returns an error unless the files include a valid pier-bundle.json.
func checkList(ctx context.Context, in files) error {
	var list bundleList
	if err := readListFile(in, listFile, onlyChecking(ctx, list.decode)); err != nil {
		return err
	}
	return checkListVersion(list.Version)
}

// checkReplaceable returns an error if an export would overwrite its own predecessor, or a file that isn't a bundle.
func checkReplaceable(ctx context.Context, file, since string) error {
	info, err := os.Stat(file)
	if err != nil {
		return nil // Either the file doesn't exist, or writing it will report the problem.
	}

	if earlier, err := os.Stat(since); err == nil && os.SameFile(info, earlier) {
		return fmt.Errorf("the new bundle builds on %s, and so can't replace it; choose another name", since)
	}

	if info.Mode().IsRegular() {
		if err := readBundle(ctx, file, checkList); err == nil {
			return nil
		}
	}
	return fmt.Errorf("%s exists and is not a bundle; choose another name", file)
}
