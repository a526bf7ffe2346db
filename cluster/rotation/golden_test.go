package rotation

import (
	"testing"

	"pier/test/kit/golden"
)

func TestReleasedFormats(t *testing.T) {
	golden.JSON[State](t, "document-rotation")
	golden.JSON[Request](t, "message-rotate")
}
