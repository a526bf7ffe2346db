package backup

import (
	"strings"
	"testing"
)

// No part of an S3 address is silently ignored: it either takes effect or causes an error.
func TestNoPartOfAnS3AddressIsIgnored(t *testing.T) {
	for _, x := range []struct{ target, general, forS3, want string }{
		{"s3://b/p", "", "", "https://s3.amazonaws.com"},
		{"s3://b/p", "http://a.lan:9000/", "", "http://a.lan:9000"},
		{"s3://b/p", "http://a.lan", "https://b.lan", "https://b.lan"},
		{"s3://b/p", "http://a.lan/storage/s3", "", "AWS_ENDPOINT_URL: want"},
		{"s3://b/p", "", "b.lan:9000", "AWS_ENDPOINT_URL_S3: want"},
		{"s3://b/p", "", "https://me:secret@b.lan", "AWS_ENDPOINT_URL_S3: want"},
		{"s3://b/p?region=x", "", "", "want s3://BUCKET/PATH"},
		{"s3://me:secret@b/p", "", "", "want s3://BUCKET/PATH"},
		{"s3://minio.lan:9000/b", "", "", "want s3://BUCKET/PATH"},
	} {
		t.Setenv("AWS_ENDPOINT_URL", x.general)
		t.Setenv("AWS_ENDPOINT_URL_S3", x.forS3)

		got := ""
		if b, err := (Options{}).openBucket(x.target); err != nil {
			got = err.Error()
		} else {
			got = b.EndpointURL().String()
		}

		if !strings.HasPrefix(got, x.want) || strings.Contains(got, "secret@") {
			t.Errorf("openBucket for %+v = %q, want the prefix %q and no password", x, got, x.want)
		}
	}
}
