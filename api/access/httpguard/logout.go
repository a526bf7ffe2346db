package httpguard

import (
	"context"
	"errors"
	"net/http"

	"pier/api/access/auth"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/late"
	"pier/internal/model"
)

// A logout needs only the session's token, and no successful authentication. A user who is suspended, or whose
// directory is down, must be able to end a session that would otherwise work again later.

// LogOutBrowser deletes the browser's session cookie, and ends its session. It reports whether there was a session. If
// that session can't be ended, the error matches model.ErrUnavailable, and the cookie is deleted nevertheless.
func (c *Control) LogOutBrowser(w http.ResponseWriter, r *http.Request) (hadSession bool, err error) {
	c.DeleteCookie(w, r)

	cookie, err := r.Cookie(c.newCookie(r).Name)
	if err != nil {
		return false, nil
	}

	owner, err := c.Keys().Verify(auth.UseSession, cookie.Value, c.Now())
	if err != nil {
		return false, nil
	}

	err = c.endSession(r.Context(), request.Of(w), owner)
	if errors.Is(err, model.ErrUnavailable) {
		const reason = "this browser is logged out, but a copy of its cookie would still work, " +
			"because the cluster can't record the logout now"
		err = &model.UnavailableError{Reason: reason, Err: err}
	}
	return true, err
}

// LogOut ends the session of a refresh token, including the access tokens that were issued for it. It returns an
// *apierr.Error with status 401 if the token is invalid or has expired, and otherwise the errors of LogOutBrowser.
func (c *Control) LogOut(ctx context.Context, info *request.Info, refreshToken string) error {
	owner, err := c.Keys().Verify(auth.UseRefresh, refreshToken, c.Now())
	if err != nil {
		return unauthorized("the token is invalid or has expired, so it has no session to end")
	}
	return c.endSession(ctx, info, owner)
}

func (c *Control) endSession(ctx context.Context, info *request.Info, owner auth.Caller) error {
	info.Caller = owner

	// The user may close the browser right after the click.
	err := c.bindings.record(late.Finish(ctx), owner.Name, func(snap *Snapshot) fsm.Command {
		isEnded := auth.EndedSessions(snap.Stored.EndedSessions(owner.Name)).Includes(owner.Session)
		if isEnded || snap.Permissions.IsRevoked(owner, c.Now()) {
			return nil
		}
		return fsm.EndSession{Account: owner.Name, Session: owner.Session}
	})

	if errors.Is(err, model.ErrNotFinalized) {
		const warning = "a copy of these credentials stays valid, because the cluster's upgrade isn't finalized yet"
		info.Advise([]string{warning}, "")
		return nil
	}
	return err
}
