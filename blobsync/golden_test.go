package blobsync

import (
	"testing"

	"pier/blobsync/store"
	"pier/internal/model"
	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[[]model.Blob](t, "message-blobs")
	golden.JSON[inventoryRequest](t, "message-inventory-request")
	golden.JSON[inventory](t, "message-inventory")
	golden.JSON[tailProgress](t, "message-tail-progress")
	golden.JSON[uploadNotice](t, "message-upload-notice")
	golden.JSON[store.UploadState](t, "message-upload-state")
}
