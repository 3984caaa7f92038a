package urlcache

import (
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
)

// An action is the next step of a request.
type action int

const (
	relay        action = iota // the client's request goes to the origin
	serveFresh                 // the origin's headers allow a stored response, from here or a peer
	serveChecked               // the origin has confirmed it since the client has arrived
	recheck                    // a GET at once, because the origin is likely to refuse it again
	awaitTurn                  // one client of this host goes on at a time
	checkHead                  // this host has a copy, which the origin can confirm
	askPeers                   // they may have a fresh response, or a better validator
	awaitElected               // one host asks the origin first
	check                      // a GET, with the best validator
	serveStale                 // the origin has failed
)

// A phase is the latest step that a request has taken before its check. It may skip any.
type phase int

const (
	began  phase = iota
	queued       // it has the turn, or has stopped waiting for it
	sentHead
	askedPeers
	awaitedElected
)

// A situation is what a request knows.
type situation struct {
	method       string
	header       http.Header
	opaque       bool // the request has a body, or a URL that cannot be a name
	arrived, now time.Time

	// latest is the latest response that is known here. It is of no use if its body is lost.
	latest representation
	lost   bool

	private  bool // peers are believed
	unshared bool // the resource has just been of no use to others
	noHead   bool // the origin has recently refused a HEAD, or been slow at one
	down     bool // its latest reply was a failure, so no host is likely to get a body

	// refused means that the latest response was no success, retried that the latest check of this
	// host has failed, and appeared that a recheck has succeeded.
	refused, retried, appeared bool
	// same means that this success has the validators of latest.
	same bool

	phase   phase
	hasTurn bool
	failed  bool // the origin has failed for this request
}

// decide returns the next step of a request.
func decide(s situation) action {
	usable := s.latest.hasBody() && !s.lost && !s.latest.borrowed && !s.latest.needsRedirect() && !s.latest.time.After(s.now)
	sameTarget := s.latest.LinkVariant == s.latest.linkVariant(s.header)
	// Peers have nothing to add to a copy here, unless it has been replaced, or cannot be checked.
	held := usable && s.latest.Digest != "" && s.latest.peer.ID == ""
	checkable := held && s.latest.canBeChecked()
	_, lifetime := httpcache.FreshnessAt(s.latest.Header, s.now) // A POST or another variant resets Lifetime.
	shared := s.method == http.MethodGet && isWhole(s.header) && !s.unshared && !s.lost
	switch {
	case s.opaque || (s.method != http.MethodGet && s.method != http.MethodHead):
		return relay
	case s.failed:
		return serveStale
	case usable && httpcache.Satisfies(s.header, s.latest.ageAt(s.now), s.latest.Lifetime):
		return serveFresh
	case usable && sameTarget && s.latest.time.After(s.arrived): // An earlier check may name a replaced version.
		return serveChecked
	case s.same && usable && s.latest.Digest != "": // An earlier version would not save the download.
		return check
	case s.refused && !s.appeared && !usable:
		return recheck
	case shared && s.phase < queued && (s.appeared || !s.retried):
		return awaitTurn
	case checkable && s.private && shared && s.phase < sentHead && !s.noHead && !s.appeared:
		return checkHead
	case checkable && !shared:
		return check
	case held && !checkable && s.latest.Lifetime == 0 && lifetime == 0: // Every request needs the origin's body.
		return check
	case s.private && s.phase < askedPeers && !s.unshared:
		return askPeers
	case s.private && s.hasTurn && s.phase < awaitedElected && shared && !(s.down && usable):
		return awaitElected
	}
	return check
}

// isWhole reports whether a request is for all bytes. One for a few starts no download.
func isWhole(request http.Header) bool {
	return request.Get("Range") == "" || request.Get("Range") == "bytes=0-"
}
