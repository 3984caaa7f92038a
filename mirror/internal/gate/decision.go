package gate

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A machine stores the origin's latest decision about a principal in a scope: a refusal or an
// admission. They have separate keys, because release 0.3.0 takes any response under refusalKey for
// a refusal. See ADR 71.

func refusalKey(scope string) responses.Key   { return responses.Key{Method: "REFUSAL", URL: scope} }
func admissionKey(scope string) responses.Key { return responses.Key{Method: "ADMISSION", URL: scope} }

// subject is what an origin decides about.
type subject struct {
	Scope     string               `json:"scope"`
	Principal provenance.Principal `json:"principal"`
}

func (s subject) refusal() responses.Name   { return refusalKey(s.Scope).For(string(s.Principal)) }
func (s subject) admission() responses.Name { return admissionKey(s.Scope).For(string(s.Principal)) }

// use names the marker that this machine has served s. It grants nothing.
func (s subject) use() responses.Name {
	return responses.Key{Method: "USE", URL: s.Scope}.For(string(s.Principal))
}

// markUse makes peers report a refusal of credential c, which may hold tickets and grants here even
// without an admission.
func (g *Gate) markUse(a Access, c origin.Credential) {
	if g.cfg.Private && !c.Anonymous() && !a.Auxiliary {
		g.store(g.subject(a, c).use(), responses.Response{Status: http.StatusOK, Time: time.Now()})
	}
}

func (g *Gate) subject(a Access, c origin.Credential) subject {
	return subject{a.Scope, g.principal(a, c)}
}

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
	g.store(s.admission(), r)
	g.reopened.Put(s, t)
	if !suspended {
		return
	}
	g.unsaved.Remove(s)
	g.discard(s.refusal())
	if s.Principal == provenance.Everyone {
		g.reannounce(g.Ledger.Reopen(s.Scope, t))
	}
}

// suspend records that the origin has refused s at time t, and reports whether s had access.
func (g *Gate) suspend(s subject, t time.Time) (hadAccess bool) {
	defer g.lock(s)()
	admission, admitted := g.responses.Get(s.admission())
	if admitted && admission.Time.After(t) && !admission.Time.After(time.Now()) {
		return false
	}
	if !g.store(s.refusal(), responses.Refusal(t)) {
		g.unsaved.Add(s, t)
	}
	_, used := g.responses.Get(s.use())
	g.discard(s.use())
	g.discard(s.admission())
	revoked := g.Ledger.Revoke(s.Scope, s.Principal)
	if s.Principal == provenance.Everyone {
		g.reannounce(revoked)
	}
	return admitted || used || len(revoked) > 0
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
		n := refusalNotice{subject{scope, g.principal(a, c)}, time.Now()}
		hadAccess := g.suspend(n.subject, n.Time)
		if !g.cfg.Private {
			continue
		}
		g.group.Go(func() {
			// Most refusals are of clients that never had access, which is no news.
			ctx := g.group.Context()
			if hadAccess || g.Cache.OnPeers(ctx, n.admission().Digest) || g.Cache.OnPeers(ctx, n.use().Digest) {
				g.multicast(n)
			}
		})
	}
}

const (
	refusalApp    tapestry.AppID = "mirror/refusal"
	noticeTimeout                = 10 * time.Second
	// maxNoticeAge is the age up to which the sender's clock is believed about a refusal.
	maxNoticeAge = 2 * time.Second
)

// refusalNotice tells the members of a private overlay about a refusal. Those that miss it find the
// refusal when they look it up during an outage.
type refusalNotice struct {
	subject
	Time time.Time `json:"time"`
}

func (g *Gate) multicast(n refusalNotice) {
	ctx, cancel := context.WithTimeout(g.group.Context(), noticeTimeout)
	defer cancel()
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
	if err := json.Unmarshal(m.Payload, &n); err != nil {
		return nil, err
	}
	if age := time.Since(n.Time); age < 0 || age > maxNoticeAge {
		n.Time = time.Now()
	}
	if !g.group.Go(func() { g.suspend(n.subject, n.Time) }) {
		return nil, errClosed
	}
	return nil, nil
}

// localRefusal returns the time of the refusal that this machine has stored for s.
func (g *Gate) localRefusal(s subject) (t time.Time, ok bool) {
	r, stored := g.responses.Get(s.refusal())
	if t, ok := g.unsaved.Get(s); ok && t.After(r.Time) {
		return t, true
	}
	return r.Time, stored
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

// latestRefusal returns the time of the latest refusal of s on any machine, or the zero time.
func (g *Gate) latestRefusal(ctx context.Context, s subject) time.Time {
	r, _ := g.latest(ctx, s.refusal(), recheckTimeout)
	if t, _ := g.localRefusal(s); t.After(r.Time) {
		return t
	}
	return r.Time
}

// admittedAfter reports whether any machine has seen s admitted after time t. It stores a peer's
// admission, so that a pull survives the loss of that peer.
func (g *Gate) admittedAfter(ctx context.Context, s subject, t time.Time) bool {
	if g.admittedHere(s, t.Add(1)) {
		return true
	}
	r, ok := g.latest(ctx, s.admission(), peerTimeout)
	if !ok || !r.Time.After(t) {
		return false
	}
	g.admit(s, r.Time)
	return true
}

// admitted reports whether the origin's latest decision about s is an admission.
func (g *Gate) admitted(ctx context.Context, s subject) bool {
	return g.admittedAfter(ctx, s, g.latestRefusal(ctx, s))
}

// suspended reports whether a refusal overrides what the origin has given to s at time t.
func (g *Gate) suspended(ctx context.Context, s subject, t time.Time) bool {
	refusal := g.latestRefusal(ctx, s)
	return !refusal.IsZero() && !refusal.Before(t) && !g.admittedAfter(ctx, s, refusal)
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
