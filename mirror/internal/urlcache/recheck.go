package urlcache

import (
	"errors"
	"net/http"
	"slices"

	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// Each client needs its own refusal, so after one the clients ask the origin without waiting for
// each other or for peers. If the file has appeared, they leave its body unread, and take the usual
// steps, so that only one downloads it.
//
// An unread body still fills the buffers of its connection. While clients poll for a missing file,
// they therefore ask for its first byte. The second request that a success then takes would double
// the delay of a slow origin, and could exceed the quota of one that has sent 429 or 503.

var errAppeared = errors.New("a refused file has appeared")

// consultOrigin takes the step check or recheck. It returns an error only if it has written
// nothing.
func (u *request) consultOrigin(step action) error {
	if step == recheck {
		if u.turn != nil { // A peer has reported the refusal, of which the waiting clients know nothing.
			u.cache.failed.Put(u.name, true)
			u.endTurn()
		}
		u.polls = u.cache.notFound.Has(u.name) && u.Method == http.MethodGet && isWhole(u.Header)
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
	polled := u.polls
	u.polls = false
	failure, failed := errors.AsType[*origin.Error](r.err)
	switch {
	case !polled:
	case r.err == nil && r.StatusCode == http.StatusPartialContent:
		r.Body.Close()
		u.appeared, u.phase = true, began
		return errAppeared
	case failed && mayBeDueToRange(failure):
		return u.check(u.holdSuccess)
	}
	if r.err == nil {
		if e := u.describeWhole(r); e.isReusable() && treat(u.Request.Request, r.StatusCode, e) == storeBody {
			u.early, u.appeared, u.phase = &r, true, began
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

// firstByte returns the headers of a request for only the first byte. Closing a body is not enough,
// because the origin has begun to send it.
func firstByte(header http.Header) http.Header {
	header = httpcache.Unconditional(header)
	header.Set("Range", "bytes=0-0")
	return header
}

// mayBeDueToRange reports whether a request for the whole file might get another response.
func mayBeDueToRange(e *origin.Error) bool {
	statuses := []int{http.StatusBadRequest, http.StatusRequestedRangeNotSatisfiable, http.StatusNotImplemented}
	return slices.Contains(statuses, e.Status) || e.Header.Get("Content-Range") != ""
}
