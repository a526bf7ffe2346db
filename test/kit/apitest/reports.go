package apitest

import (
	"bytes"
	"os"
)

// RecordedReport returns a file from images/report/testdata, for a test in a folder of test/integration. A CycloneDX
// document loses the reference that identifies its image, so that it can be attached to any image.
func (f *Fixture) RecordedReport(name string) []byte {
	f.Helper()

	data, err := os.ReadFile("../../../images/report/testdata/" + name)
	f.Must(data, err)
	return bytes.ReplaceAll(data, []byte("0abeb74c084b88bb"), []byte("image"))
}
