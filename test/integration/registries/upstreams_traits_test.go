package registries

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
)

// onRequestKind limits a trait to one kind of request.
func onRequestKind(kind string, t trait) trait {
	return func(x exchange) {
		if !x.methodAndEndpointContain(kind) {
			x.next()
			return
		}
		t(x)
	}
}

// onPath limits a trait to one URL path.
func onPath(path string, t trait) trait {
	return func(x exchange) {
		if x.r.URL.Path != path {
			x.next()
			return
		}
		t(x)
	}
}

// failWith responds with an error status, and without a challenge.
func failWith(status int) trait {
	return func(x exchange) { http.Error(x.w, http.StatusText(status), status) }
}

// storage serves the signed URLs that redirectToStorage hands out, so it must precede authentication. Like S3
// (jfrog/artifactory-client-java#282) and Azure (Azure/acr#217), it refuses a request that also has credentials.
func storage(x exchange) {
	stripped, isStorage := x.withoutPrefix("/storage")
	switch {
	case !isStorage:
		x.next()
	case x.r.Header.Get("Authorization") != "":
		failWith(http.StatusBadRequest)(x)
	case x.r.URL.Query().Get("signature") != x.r.Method:
		failWith(http.StatusForbidden)(x)
	default:
		x.content.ServeHTTP(x.w, stripped.r)
	}
}

// redirectToStorage redirects to a URL on another host, which is signed for only the request's method.
func redirectToStorage(status int) trait {
	return func(x exchange) {
		http.Redirect(x.w, x.r, x.otherURL+"/storage"+x.r.URL.Path+"?signature="+x.r.Method, status)
	}
}

// redirectToPage redirects to a page of the registry's website.
func redirectToPage(path string) trait {
	return func(x exchange) { http.Redirect(x.w, x.r, x.otherURL+path, http.StatusSeeOther) }
}

// belowAPIPath serves the registry only below the profile's apiPath.
func belowAPIPath(x exchange) {
	stripped, isBelow := x.withoutPrefix(x.apiPath)
	if !isBelow {
		failWith(http.StatusNotFound)(x)
		return
	}
	stripped.next()
}

// captureResponse returns the response of the remaining traits instead of sending it.
func (x exchange) captureResponse() *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	x.w = response
	x.next()
	return response
}

func (x exchange) replay(response *httptest.ResponseRecorder) {
	maps.Copy(x.w.Header(), response.Header())
	x.w.WriteHeader(response.Code)
	_, _ = response.Body.WriteTo(x.w) // The client may have hung up.
}

func omitDigestHeader(x exchange) {
	response := x.captureResponse()
	response.Header().Del("Docker-Content-Digest")
	x.replay(response)
}

// pages describes how a registry paginates tags. Its method serve is the trait. Each page has one tag, so that small
// repositories have several pages. The cursor is opaque, so a client has to follow the Link header.
type pages struct {
	cursor   string // the name of the query parameter
	absolute bool   // whether links include the scheme and the host
}

func (p pages) serve(x exchange) {
	var list struct {
		Tags []string `json:"tags"`
	}

	response := x.captureResponse()
	if err := json.Unmarshal(response.Body.Bytes(), &list); err != nil || response.Code != http.StatusOK {
		x.replay(response)
		return
	}

	last, err := hex.DecodeString(x.r.URL.Query().Get(p.cursor))
	if err != nil {
		failWith(http.StatusBadRequest)(x)
		return
	}

	list.Tags = slices.DeleteFunc(list.Tags, func(tag string) bool { return tag <= string(last) })
	if len(list.Tags) > 1 {
		list.Tags = list.Tags[:1]
		link := fmt.Sprintf("%s?%s=%x", x.r.URL.Path, p.cursor, list.Tags[0])
		if p.absolute {
			link = x.url + link
		}
		x.w.Header().Set("Link", "<"+link+`>; rel="next"`)
	}
	x.sendJSON(http.StatusOK, list)
}

// brokenLinks sends a link that leads nowhere to clients that ask for a page size.
func brokenLinks(x exchange) {
	if x.r.URL.Query().Has("n") {
		x.w.Header().Set("Link", `</v2/wrong/tags/list?last=1>; rel="next"`)
	}
	x.next()
}

// pullLimit reports a rate limit. While the limit is used up, it refuses GET requests but still serves HEAD requests.
func pullLimit(x exchange) {
	remaining := 76
	if x.limitUsedUp.Load() {
		remaining = 0
	}
	x.w.Header().Set("RateLimit-Limit", "100;w=21600")
	x.w.Header().Set("RateLimit-Remaining", fmt.Sprintf("%d;w=21600", remaining))

	if remaining == 0 && x.r.Method == http.MethodGet {
		x.sendError(http.StatusTooManyRequests, "TOOMANYREQUESTS")
		return
	}
	x.next()
}
