package api

import (
	"net/url"
	"testing"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestLogoutEndsOnlyItsOwnSession(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 2, nil)
		first, second := f.Nodes[0], f.Nodes[1]
		f.User("root", "admin:**")

		logInWithPier := func() apitest.TokenAnswer {
			return f.IssuedToken(f.PostToken(first, url.Values{
				"username": {"root"}, "password": {"root's-password"}, "client_id": {client.ID}, "access_type": {"offline"},
			}))
		}
		logOut := func(token string) apitest.Answer {
			return f.Do("POST", client.Prefix+client.LogOut.Path, `{"token":"`+token+`"}`)
		}
		want := func(status int, code string, headers ...string) {
			t.Helper()
			for _, header := range headers {
				f.Want(f.DoOn(second, "GET", "/v2/", nil, header), status, code)
			}
		}

		// All these logins happen within the same second.
		ended, kept := logInWithPier(), logInWithPier()
		endedCookie, keptCookie := logIn(f, first, "root"), logIn(f, first, "root")
		docker := f.IssuedToken(f.Do("GET", "/token", nil, apitest.BasicOf("root", ended.RefreshToken)))
		personal := apitest.Decode[client.PersonalToken](f, f.Do("POST", "/api/v1/account/token/add", `{"name":"a"}`,
			apitest.BasicOf("root", ended.RefreshToken)))

		f.Want(logOut(kept.Token), 401, apierr.Unauthorized)
		f.Want(logOut(ended.RefreshToken), 200, "")
		f.Want(submit(f, first, "/-/logout", endedCookie), 303, "")

		want(401, apierr.Unauthorized, apitest.BasicOf("root", ended.RefreshToken),
			"Authorization: Bearer "+ended.Token, "Authorization: Bearer "+docker.Token)
		want(200, "", apitest.BasicOf("root", kept.RefreshToken), "Authorization: Bearer "+kept.Token,
			apitest.BasicOf("root", personal.Secret), apitest.BasicOf("root", logInWithPier().RefreshToken))
		f.See(second, "/", 401, endedCookie)
		f.See(second, "/", 200, keptCookie)

		version := first.State.AccessVersion()
		f.Want(logOut(ended.RefreshToken), 200, "")
		if first.State.AccessVersion() != version {
			t.Error("a repeated logout has changed the permissions, want no change")
		}
	})
}

func TestLogoutWithoutAQuorumDeletesTheCookieAndFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.User("root", "admin:**")
		session := logIn(f, n, "root")

		n.Log.SetAlone(true)
		cookies := f.Seen(submit(f, n, "/-/logout", session), 503, "a copy of its cookie").Cookies()
		if len(cookies) != 1 || cookies[0].MaxAge >= 0 {
			t.Errorf("the response sets the cookies %v, want one that deletes the session", cookies)
		}
	})
}
