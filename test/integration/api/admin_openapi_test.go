package api

import (
	"strings"
	"testing"

	"pier/api/admin"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestNodeServesOpenAPI(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		got := f.Want(f.Do("GET", "/api/v1/openapi.json", nil), 200, "")
		f.WantHeader(got, "Content-Type: application/json")
		if string(got.Content) != admin.OpenAPI {
			t.Errorf("the served OpenAPI document = %.100s, want the contents of openapi.json", got.Content)
		}
	})
}

func TestUnknownPathPointsToOpenAPI(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for _, path := range []string{"/api/v1/robots", "/api/v2.0/projects"} {
			got := f.Do("GET", path, nil)
			if got.StatusCode != 404 || !strings.Contains(string(got.Content), "/api/v1/openapi.json") {
				t.Errorf("GET %s = %d %s, want 404 and the path of the OpenAPI document", path, got.StatusCode, got.Content)
			}
		}
	})
}
