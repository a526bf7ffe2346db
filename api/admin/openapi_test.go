package admin_test

import (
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
