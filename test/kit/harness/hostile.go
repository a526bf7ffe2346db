package harness

import "pier/test/kit/image"

// PushHostile builds and pushes an image that is costly to inspect, and returns its tagged top-level index.
func (c *Client) PushHostile(repo, tag string, shape image.Hostile) (image.Blob, error) {
	blobs, manifests, root := shape.Build()

	for _, blob := range blobs {
		if err := c.PushBlob(repo, blob.Digest, blob.Body); err != nil {
			return root, err
		}
	}
	for _, manifest := range manifests {
		if err := c.PutManifest(repo, manifest.Digest.String(), manifest.MediaType, manifest.Body); err != nil {
			return root, err
		}
	}
	return root, c.PutManifest(repo, tag, root.MediaType, root.Body)
}
