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
	// Patterns are as in Selection.
	Patterns []string
	// Since is the path of an earlier bundle, or empty. What it and its predecessors have delivered is left out.
	Since string
	// DryRun counts, and writes no file.
	DryRun bool
	// Progress is as in Options.
	Progress func(Result)
}

// Exported describes a bundle. After is the bundle that has to be imported before it, or empty.
type Exported struct {
	Result
	After string `json:"after,omitempty"`
}

// Export writes a bundle: an OCI layout in a tar archive, with a list of its changes. The file gets its name only when
// it is complete. It may replace an older bundle, but no other file. Images that fail are left out, so the next bundle
// tries them again.
func Export(ctx context.Context, from Cluster, file string, o ExportOptions) (out Exported, err error) {
	var earlier bundleList
	if o.Since != "" {
		if earlier, err = readListOf(ctx, o.Since); err != nil {
			return out, err
		}
	}
	if err := checkReplaceable(ctx, file, o.Since); err != nil {
		return out, err
	}
	write := func(f *os.File) (err error) {
		w, err := newBundleWriter(f, filepath.Base(file), earlier)
		if err != nil {
			return err
		}
		// Thorough shows the writer all that is still in use, so that its list doesn't grow with each bundle.
		options := Options{
			Selection: Selection{Patterns: o.Patterns}, Replace: true, Thorough: true, Progress: o.Progress,
		}
		if out.Result, err = Copy(ctx, clusterSource{from}, w, options); err != nil {
			return err
		}
		if out.Failed > 0 && out.Added+out.Moved+out.Unchanged == 0 {
			return fmt.Errorf("%s: %w", out.Failures[0].Image, out.Failures[0].Err)
		}
		return w.finish(&out)
	}
	if o.DryRun {
		err = write(nil)
		return out, err
	}
	err = disk.WriteSharedFile(file, write)
	return out, err
}

func readListOf(ctx context.Context, name string) (bundleList, error) {
	in, err := openFiles(ctx, name)
	if err != nil {
		return bundleList{}, err
	}
	defer func() { _ = in.Close() }()
	list, err := readList(in)
	if errors.Is(err, fs.ErrNotExist) {
		return list, fmt.Errorf("%s is no bundle of `pier export`, or it is cut short", name)
	} else if err != nil {
		return list, fmt.Errorf("%s: %w", name, err)
	}
	return list, nil
}

// checkReplaceable returns an error if a file exists that an export must keep.
func checkReplaceable(ctx context.Context, file, since string) error {
	info, err := os.Stat(file)
	if err != nil {
		return nil // writing the file reports other errors
	}
	if earlier, err := os.Stat(since); err == nil && os.SameFile(info, earlier) {
		return fmt.Errorf("the new bundle needs %s, so it can't replace it; choose another name", since)
	}
	if info.Mode().IsRegular() {
		if _, err := readListOf(ctx, file); err == nil {
			return nil
		}
	}
	return fmt.Errorf("%s exists and is no bundle; choose another name", file)
}
