package remote

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"oras.land/oras-go/v2/registry/remote/errcode"

	"pier/internal/egress"
)

// explanation is a server's reason for an error status. The zero value means that it has given none.
type explanation struct {
	text string
	// deniesContent is set if the text is about the requested content, so that anyone who may pull it may see the text.
	deniesContent bool
}

// readExplanation returns why the registry or its token service has refused a request, and leaves the body readable. It
// ignores storage servers, whose messages can contain signatures.
func (a *attempt) readExplanation(req *http.Request, resp *http.Response) explanation {
	isStorage := !a.fetchingToken && req.URL.Host != a.client.base.Host
	isRefusal := resp.StatusCode/100 == 4 && resp.StatusCode != http.StatusNotFound

	// A push can also fail because its repository has to be created first, or because a disk is full.
	isFailedPush := a.isPush(req) && resp.StatusCode >= http.StatusBadRequest

	if isStorage || (!isRefusal && !isFailedPush) {
		return explanation{}
	}

	data, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
	_ = resp.Body.Close()
	resp.Body = io.NopCloser(bytes.NewReader(data))

	var body struct{ Errors errcode.Errors }
	if json.Unmarshal(data, &body) != nil || len(body.Errors) == 0 {
		return explanation{}
	}
	entry := body.Errors[0]

	message := egress.Redact(cmp.Or(entry.Message, entry.Code),
		egress.Credentials(req), a.client.cfg.Password, a.helperPassword, a.identityToken)

	// Harbor responds with 412 for an image that violates a project's policy.
	isDenied := resp.StatusCode == http.StatusForbidden && entry.Code == errcode.ErrorCodeDenied
	violatesPolicy := resp.StatusCode == http.StatusPreconditionFailed

	return explanation{
		text:          printable(urlQuery.ReplaceAllString(message, "")),
		deniesContent: !a.fetchingToken && (isDenied || violatesPolicy),
	}
}

// explained returns a copy of the error with an explanation, which may be empty, added to its reason.
func (e *Error) explained(text string) *Error {
	failure := *e
	if text != "" {
		failure.Reason = strings.TrimSuffix(e.Reason, e.remark) + ": " + text + e.remark
	}
	return &failure
}
