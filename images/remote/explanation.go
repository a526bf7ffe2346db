package remote

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"

	"oras.land/oras-go/v2/registry/remote/errcode"

	"pier/internal/egress"
)

// readExplanation notes in the trace why the registry or its token service has refused a request, and leaves the body
// readable. It ignores storage servers, whose messages can contain signatures.
func (a *attempt) readExplanation(req *http.Request, resp *http.Response) {
	isStorage := !a.fetchingToken && req.URL.Host != a.client.base.Host
	if resp.StatusCode/100 != 4 || resp.StatusCode == http.StatusNotFound || isStorage {
		return
	}

	data, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
	_ = resp.Body.Close()
	resp.Body = io.NopCloser(bytes.NewReader(data))

	var body struct{ Errors errcode.Errors }
	if json.Unmarshal(data, &body) != nil || len(body.Errors) == 0 {
		return
	}
	entry := body.Errors[0]

	message := egress.Redact(cmp.Or(entry.Message, entry.Code),
		egress.Credentials(req), a.client.cfg.Password, a.helperPassword, a.identityToken)

	// Harbor responds with 412 for an image that violates a project's policy.
	isDenied := resp.StatusCode == http.StatusForbidden && entry.Code == errcode.ErrorCodeDenied
	violatesPolicy := resp.StatusCode == http.StatusPreconditionFailed

	trace := traceOf(req.Context())
	trace.explanation = printable(urlQuery.ReplaceAllString(message, ""))
	trace.deniesContent = !a.fetchingToken && (isDenied || violatesPolicy)
}

// explained returns a copy of the error with an explanation, which may be empty, added to its reason.
func (e *Error) explained(explanation string) *Error {
	failure := *e
	if explanation != "" {
		failure.Reason += ": " + explanation
	}
	return &failure
}
