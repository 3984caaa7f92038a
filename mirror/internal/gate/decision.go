package gate

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A machine stores the origin's latest decision about a principal in a scope: a refusal or an
// admission. They have separate names, and any response under subject.refusal is a refusal. See
// docs/design/mirror.md#access-to-copies.

// subject is what an origin decides about.
type subject struct {
	Scope     string               `json:"scope"`
	Principal provenance.Principal `json:"principal"`
}

// nameOf names the response that s has got for key.
func (s subject) nameOf(key responses.Key) responses.Name { return key.For(string(s.Principal)) }

// marker names a stored fact of some kind about s.
func (s subject) marker(kind string) responses.Name {
	return s.nameOf(responses.Key{Method: kind, URL: s.Scope})
}

func (s subject) refusal() responses.Name   { return s.marker("REFUSAL") }
func (s subject) admission() responses.Name { return s.marker("ADMISSION") }

// served names the marker that this machine has served s. It grants nothing.
func (s subject) served() responses.Name { return s.marker("USE") }

// consent names a stored consent that ends a suspension of s, but is no admission. It restores
// only what s has received itself.
func (s subject) consent() responses.Name { return s.marker("CONSENT") }

// markServed makes peers report a refusal of credential c, which may have consents and grants here
// even without an admission.
func (g *Gate) markServed(a Access, c origin.Credential) {
	if g.cfg.Private && !c.Anonymous() && !a.Auxiliary {
		g.store(a.Scope, g.subject(a, c).served(), responses.Response{Status: http.StatusOK, Time: time.Now()})
	}
}

func (g *Gate) subject(a Access, c origin.Credential) subject {
	return subject{a.Scope, g.principal(a, c)}
}

// anonymous returns the subject of the requests without credentials.
func (g *Gate) anonymous(a Access) subject { return g.subject(a, origin.Credential{}) }

func subjectOf(grant provenance.Grant) subject { return subject{grant.Scope, grant.Principal} }

// lock serializes the changes of the decision about s.
func (g *Gate) lock(s subject) (unlock func()) {
	mu := &g.deciding[s.refusal().Digest[0]]
	mu.Lock()
	return mu.Unlock
}

// admit records that the origin has admitted s in response to a request sent at time t.
func (g *Gate) admit(s subject, t time.Time) {
	defer g.lock(s)()
	refusal, suspended := g.localRefusal(s)
	if suspended && !t.After(refusal) {
		return
	}
	r := responses.Response{Status: http.StatusOK, Time: t}
	if s.Principal == provenance.Everyone {
		r = responses.PublicAdmission(t)
	}
	g.store(s.Scope, s.admission(), r)
	g.reopened.Put(s, t)
	if !suspended {
		return
	}
	g.unsaved.Remove(s)
	g.discard(s.refusal())
	g.updatePinnedRefusal(s, notRefused)
	if s.Principal == provenance.Everyone {
		g.reannounce(g.Ledger.Reopen(s.Scope, t))
	}
}

// suspend records that the origin has refused s at time t, and reports whether s had access.
func (g *Gate) suspend(s subject, t time.Time) (hadAccess bool) {
	defer g.lock(s)()
	admission, admitted := g.responses.Get(s.admission())
	if admitted && provenance.Follows(admission.Time, t) {
		return false
	}
	g.storeRefusal(s, t)
	served := g.discardUpTo(s.served(), t)
	g.discardUpTo(s.consent(), t)
	g.private.Remove(s) // the next success needs a classification
	g.paused.Remove(pauseKey{subject: s})
	g.discard(s.admission())
	revoked := g.Ledger.Suspend(s.Scope, s.Principal, t)
	if len(revoked) > 0 && g.unsaved.Contains(s) { // A client that never had access costs no record.
		g.convertURLToRefusal(s, t)
	}
	if s.Principal == provenance.Everyone {
		g.reannounce(revoked)
	}
	return admitted || served || len(revoked) > 0
}

// discardUpTo removes a response unless it follows time t, and reports whether it has done so.
func (g *Gate) discardUpTo(n responses.Name, t time.Time) bool {
	r, ok := g.responses.Get(n)
	if provenance.Follows(r.Time, t) {
		return false
	}
	g.discard(n)
	return ok
}

// reannounce announces or withdraws blobs that may have become public or private.
func (g *Gate) reannounce(digests []blobs.Digest) {
	if g.cfg.Private {
		return // all blobs are announced
	}
	for _, d := range digests {
		g.Cache.Reannounce(d)
	}
}

// refuse suspends credential c, which the origin has just refused, on all machines.
func (g *Gate) refuse(a Access, c origin.Credential) {
	for _, scope := range append([]string{a.Scope}, a.Inner...) {
		n := refusalNotice{subject: subject{scope, g.principal(a, c)}, Time: time.Now()}
		hadAccess := g.suspend(n.subject, n.Time)
		if !g.exchanges(scope) {
			continue
		}
		g.group.Go(func() {
			// Most refusals are of clients that never had access, which is no news.
			ctx := g.group.Context()
			if hadAccess || g.Cache.OnPeers(ctx, n.admission().Digest) || g.Cache.OnPeers(ctx, n.served().Digest) {
				g.multicast(n)
			}
		})
	}
}

const (
	refusalApp    tapestry.AppID = "mirror/refusal"
	noticeTimeout                = 10 * time.Second
	// maxNoticeDelay is the delay up to which the sender's clock is believed about a refusal.
	maxNoticeDelay = 2 * time.Second
)

// refusalNotice tells the members of a private overlay about a refusal. Those that miss it find the
// refusal when they look it up during an outage.
type refusalNotice struct {
	subject
	Time time.Time `json:"time"`
	// Age is that of the refusal when the notice is sent.
	Age time.Duration `json:"age"`
}

func (g *Gate) multicast(n refusalNotice) {
	ctx, cancel := context.WithTimeout(g.group.Context(), noticeTimeout)
	defer cancel()
	n.Age = time.Since(n.Time)
	payload, err := json.Marshal(n)
	if err == nil {
		_, err = g.cfg.Cache.Node.Multicast(ctx, tapestry.Prefix{}, refusalApp, payload)
	}
	if err != nil {
		logger.Infow("cannot tell peers about a refusal", "scope", n.Scope, "error", err)
	}
}

func (g *Gate) receiveNotice(_ context.Context, m tapestry.Message) ([]byte, error) {
	var n refusalNotice
	if err := json.Unmarshal(m.Payload, &n); err != nil || !g.exchanges(n.Scope) {
		return nil, err
	}
	latest := time.Now().Add(-max(n.Age, 0))
	if delay := latest.Sub(n.Time); delay < 0 || delay > maxNoticeDelay {
		n.Time = latest
	}
	if !g.group.Go(func() { g.suspend(n.subject, n.Time) }) {
		return nil, errClosed
	}
	return nil, nil
}

// refusedHere reports whether this machine has stored a refusal of s from time t or later.
func (g *Gate) refusedHere(s subject, t time.Time) bool {
	refusal, ok := g.localRefusal(s)
	return ok && !refusal.Before(t)
}

// admittedHere reports whether this machine has stored an admission of s from time t or later.
func (g *Gate) admittedHere(s subject, t time.Time) bool {
	r, ok := g.responses.Get(s.admission())
	return ok && !r.Time.Before(t)
}

// ever precedes all decisions.
var ever time.Time

// latestRefusal returns the time of the latest refusal of s on any machine, or the zero time. It
// stores a peer's refusal, which the next lookup may miss, and passes it on if it is news.
func (g *Gate) latestRefusal(ctx context.Context, s subject) time.Time {
	r, _ := g.latest(ctx, s.Scope, s.refusal(), recheckTimeout)
	local, _ := g.localRefusal(s)
	if local.After(r.Time) {
		return local
	}
	// The same refusal may seem later by the duration of the lookup.
	if r.Time.Sub(local) > recheckTimeout && g.suspend(s, r.Time) {
		g.group.Go(func() { g.multicast(refusalNotice{subject: s, Time: r.Time}) })
	}
	return r.Time
}

// admittedAfter reports whether any machine has seen s admitted after time t. It stores a peer's
// admission, so that a pull survives the loss of that peer.
func (g *Gate) admittedAfter(ctx context.Context, s subject, t time.Time) bool {
	if g.admittedHere(s, t.Add(1)) {
		return true
	}
	r, ok := g.latest(ctx, s.Scope, s.admission(), peerTimeout)
	if !ok || !r.Time.After(t) {
		return false
	}
	g.admit(s, r.Time)
	return true
}

// restoredAfter reports whether any machine has an admission or a consent for s after time t.
func (g *Gate) restoredAfter(ctx context.Context, s subject, t time.Time) bool {
	if admitted := g.admittedAfter(ctx, s, t); admitted || s.Principal == provenance.Everyone {
		return admitted
	}
	r, ok := g.latest(ctx, s.Scope, s.consent(), recheckTimeout)
	return ok && r.Time.After(t)
}

// admitted reports whether the origin's latest decision about s is an admission.
func (g *Gate) admitted(ctx context.Context, s subject) bool {
	return g.admittedAfter(ctx, s, g.latestRefusal(ctx, s))
}

// suspended reports whether a refusal overrides what the origin has given to s at time t.
func (g *Gate) suspended(ctx context.Context, s subject, t time.Time) bool {
	refusal := g.latestRefusal(ctx, s)
	return !refusal.IsZero() && !refusal.Before(t) && !g.restoredAfter(ctx, s, refusal)
}

// isReader reports whether credential c may read all of a's scope during an outage.
func (g *Gate) isReader(ctx context.Context, a Access, c origin.Credential) bool {
	switch {
	case c.Anonymous() || a.Auxiliary:
		return false
	case matchesHost(g.cfg.OutageTrust, a.Host):
		return !g.suspended(ctx, g.subject(a, c), ever)
	}
	return g.admitted(ctx, g.subject(a, c))
}
