package urlcache

import (
	"errors"
	"net/http"
)

// Each client needs its own refusal, so after one the clients ask the origin without waiting for
// each other or for peers. If the file has appeared, they leave its body unread, and take the usual
// steps, so that only one downloads it.

var errAppeared = errors.New("a refused file has appeared")

// consultOrigin takes the step check or recheck. It returns an error only if it has written
// nothing.
func (u *request) consultOrigin(step action) error {
	if step == recheck {
		if u.turn != nil { // A peer has reported the refusal, of which the waiting clients know nothing.
			u.cache.failed.Put(u.name, true)
			u.endTurn()
		}
		return u.check(u.holdSuccess)
	}
	if r, latest := u.early, u.latest(); r != nil {
		needsCondition := latest.mayValidate() && !latest.hasBodyOf(u.describeWhole(*r))
		refusedSince := latest.Status != http.StatusOK && latest.time.After(r.sent)
		if !needsCondition && !refusedSince {
			u.early = nil
			return u.answer(*r)
		}
		u.discardEarly()
	}
	return u.check(u.answer)
}

// holdSuccess is like answer, but returns errAppeared for a body that each client would store.
func (u *request) holdSuccess(r reply) error {
	if r.err == nil {
		if e := u.describeWhole(r); e.isReusable() && treat(u.Request.Request, r.StatusCode, e) == storeBody {
			u.early, u.phase = &r, began
			return errAppeared
		}
	}
	return u.answer(r)
}

func (u *request) discardEarly() {
	if u.early != nil {
		u.early.Body.Close()
		u.early = nil
	}
}
