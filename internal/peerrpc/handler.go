package peerrpc

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
)

// Handler turns a function into an endpoint for Client.Call, with a JSON request of up to limit bytes and a JSON
// response. An error from the function becomes 409 Conflict. Callers treat all statuses other than 200 alike.
func Handler[In, Out any](limit int64, handle func(context.Context, In) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		request, ok := ReadRequest[In](w, r, limit)
		if !ok {
			return
		}

		response, err := handle(r.Context(), request)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}

		_ = json.NewEncoder(w).Encode(response)
	}
}

// ReadRequest decodes a JSON request of up to limit bytes. If the request is malformed, it responds with 400 and
// returns false.
func ReadRequest[In any](w http.ResponseWriter, r *http.Request, limit int64) (request In, ok bool) {
	if err := json.NewDecoder(io.LimitReader(r.Body, limit)).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return request, false
	}

	return request, true
}
