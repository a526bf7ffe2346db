package harness

import (
	"os"
	"path/filepath"
)

// Root can read a file whatever its mode is. These functions therefore replace a layer's file with a link to a
// directory of the same size, which looks like a replica, but which nobody can read.

// NewFragileImage returns an image with two layers that MakeUnreadable can break.
func (c *Cluster) NewFragileImage(repo, tag string) Image {
	_, size := c.decoy()
	return NewImage(repo, tag, size, size)
}

// MakeUnreadable breaks the node's replicas of the layers of images from NewFragileImage.
func (x *Node) MakeUnreadable(images ...Image) (repair func()) {
	decoy, size := x.cluster.decoy()
	scratch := filepath.Join(x.cluster.dir, "replacement")

	broken := make(map[string][]byte)
	for _, img := range images {
		for d, content := range img.Blobs {
			if len(content) == size && x.Files()[d] {
				x.cluster.Must(os.Symlink(decoy, scratch))
				x.cluster.Must(os.Rename(scratch, x.BlobPath(d)))
				broken[x.BlobPath(d)] = content
			}
		}
	}

	return func() {
		for path, content := range broken {
			x.cluster.Must(os.WriteFile(scratch, content, 0o600))
			x.cluster.Must(os.Rename(scratch, path))
		}
	}
}

// decoy returns a directory and its size. It has an entry, because an empty directory has no size on some file systems.
func (c *Cluster) decoy() (path string, size int) {
	path = filepath.Join(c.dir, "decoy")
	c.Must(os.MkdirAll(filepath.Join(path, "an-entry-with-a-long-name"), 0o700))

	info, err := os.Stat(path)
	c.Must(err)
	return path, int(info.Size())
}
