package peerrpc

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

// handlerTransport passes requests straight to a handler.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	h(recorder, r)
	return recorder.Result(), nil
}

func TestRequestsKeepTheirWireFormat(t *testing.T) {
	echo := func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = fmt.Fprintf(w, "%s %s %v <%s>", r.Method, r.URL, r.Header["Key"], body)
	}

	cases := []struct {
		client  Client
		request any
		want    string
	}{
		{Client{Prefix: "/blobs"}, []string{"a"}, `POST http://n1/blobs/has?q [] <["a"]>`},
		{Client{}, []string(nil), "POST http://n1/has?q [] <null>"},
		{Client{}, []byte("raw"), "POST http://n1/has?q [] <raw>"},
		{Client{Method: http.MethodGet, Header: http.Header{"Key": {"value"}}}, nil, "GET http://n1/has?q [value] <>"},
	}
	for _, c := range cases {
		c.client.Transport = handlerTransport(echo)
		c.client.Limit = 100

		var got []byte
		err := c.client.Call(t.Context(), "n1", "/has?q", c.request, &got)
		if err != nil || string(got) != c.want {
			t.Errorf("request for %#v = %q, %v, want %q", c.request, got, err, c.want)
		}
	}
}

func TestCallDecodesOnlyACompleteSuccess(t *testing.T) {
	call := func(status int, body string) (result string, err error) {
		respond := func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) }
		client := Client{Transport: handlerTransport(respond), Limit: 10}

		err = client.Call(t.Context(), "n1", "/", nil, &result)
		return result, err
	}

	if got, err := call(http.StatusOK, `"yes"`); got != "yes" || err != nil {
		t.Errorf("a call that got status 200 returned %q, %v; want \"yes\" and no error", got, err)
	}
	if got, err := call(http.StatusOK, `"beyond the limit"`); err == nil {
		t.Errorf("oversized result = %q, want an error", got)
	}

	_, err := call(http.StatusConflict, "busy")
	if refusal, ok := errors.AsType[*StatusError](err); !ok || string(refusal.Body) != "busy\n" {
		t.Errorf("error for status 409 = %v, want a *StatusError with the body", err)
	}
}
