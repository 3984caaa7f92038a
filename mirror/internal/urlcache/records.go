package urlcache

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A record is a stored representation. These are the kinds of its name.
const (
	// resourceRecord is the latest response to one principal. One that it replaces stays under its
	// variant or target, if these differ.
	resourceRecord = "URL"
	// publicRecord is the latest public response to any credentials.
	publicRecord = "PUBLIC"
	// versionRecord has the digest of a large file, by its identity.
	versionRecord = "VERSION"
	// headRecord is the latest response to a HEAD that has passed through. It is only for outages.
	headRecord = "HEAD"
)

// Peers ask for a record with one of these kinds. The second awaits a turn in progress.
const (
	RecordKind  = "url"
	AwaitedKind = "url-awaited"
)

// awaitTimeout is how long a peer's request waits for a turn. The peer gives up after 3 s.
const awaitTimeout = turnTimeout / 2

func (u *request) nameOf(kind string, p provenance.Principal, rest string) blobs.Digest {
	return responses.Key{Method: kind, URL: u.Target.String(), Body: rest}.For(string(p)).Digest
}

func (u *request) versionName(e representation) blobs.Digest {
	switch {
	case httpcache.Impersonal(e.Header):
		return u.nameOf(versionRecord, u.anonymous, e.identity())
	case wasConfusable(e.Header): // A stored record without the suffix may be wrong; see migrate_personal.go.
		return u.nameOf(versionRecord, u.principal, e.identity()+"own")
	}
	return u.nameOf(versionRecord, u.principal, e.identity())
}

func (u *request) headName() blobs.Digest { return u.nameOf(headRecord, u.principal, "") }

func (u *request) replacedName(variant, target string) blobs.Digest {
	return u.nameOf(resourceRecord, u.principal, cmp.Or(variant+target, "plain"))
}

func load(from *responses.Store, name blobs.Digest) (representation, bool) {
	r, _ := from.Get(responses.Name{Digest: name})
	return decode(r)
}

func encode(e representation) responses.Response {
	body, err := json.Marshal(e)
	if err != nil {
		panic(err) // It has only strings and numbers.
	}
	// A crash may lose a success, but must not bring back what a refusal has replaced.
	return responses.Response{Status: http.StatusOK, Body: body, Time: e.time, Volatile: e.Status == http.StatusOK}
}

// store persists a record, and offers it to the peers in a private overlay.
func (u *request) store(name blobs.Digest, e representation) {
	c := u.cache
	old, existed := load(c.Records, name)
	r := encode(e)
	r.Local = c.Origin.IsLocal(u.scope())
	repeatsRedirect := e.Status/100 == 3 && e.Status == old.Status
	r.Volatile = r.Volatile || repeatsRedirect || (e.Status == http.StatusNotFound && !existed && u.replacesNothing(name))
	if !c.put(responses.Name{Digest: name}, r) {
		c.Records.Remove(responses.Name{Digest: name}) // the previous one may no longer be true
	} else if !existed && u.usesPeers() {
		c.Blobs.Announce(name)
	}
}

// replacesNothing reports whether a crash that loses a new record could not bring back a success.
// Build tools ask for many files that never have existed, and need not wait for the disk each time.
func (u *request) replacesNothing(name blobs.Digest) bool {
	knowsSuccess := slices.ContainsFunc(u.known, func(e representation) bool { return e.Status == http.StatusOK })
	return !knowsSuccess && !u.hasCredentials() && !u.pinned().hasBody() && !u.cache.Records.Has(responses.Name{Digest: name})
}

// put writes to Records, and reports whether it has succeeded.
func (c *Cache) put(name responses.Name, r responses.Response) bool {
	evicted, err := c.Records.Put(name, r)
	if err != nil {
		c.log.Warnw("cannot store a response for a URL", "error", err)
	}
	for _, n := range evicted {
		c.Blobs.Withdraw(n.Digest)
	}
	return err == nil
}

// remember stores e as the latest response to the client.
func (u *request) remember(e representation) {
	c := u.cache
	if e.Status == http.StatusOK {
		if old, _ := load(c.Records, u.name); old.Status == http.StatusOK && old.Variant+old.Target != e.Variant+e.Target {
			old.Age, old.Lifetime = 0, 0 // expire would not find it.
			u.store(u.replacedName(old.Variant, old.Target), old)
		}
	}
	u.store(u.name, e)
	c.changedLate.Remove(u.name)
	if latest, ok := c.headers.Get(u.name); ok && !latest.time.After(e.time) {
		c.headers.Remove(u.name)
	}
	if d, err := blobs.ParseDigest(e.Digest); err == nil {
		u.grant(d, e)
		if u.hasCredentials() && httpcache.Impersonal(e.Header) {
			u.store(u.nameOf(publicRecord, u.anonymous, ""), e)
		}
	}
	if e.Status == 0 || e.Status >= http.StatusBadRequest {
		c.Pinned.Remove(responses.Name{Digest: u.name})
	}
}

// grant records that the principal has received the blob d as the body of e.
func (u *request) grant(d blobs.Digest, e representation) {
	u.cache.Gate.Grant(d, provenance.Grant{Origin: u.scope(), Scope: u.scope(), Principal: u.principal, Time: e.time})
}

// Expendable returns the name of a record whose loss gives nobody access, which is any success.
func (c *Cache) Expendable() (responses.Name, bool) {
	for n := range c.Records.Names() {
		if e, _ := load(c.Records, n.Digest); e.Status == http.StatusOK {
			return n, true
		}
	}
	return responses.Name{}, false
}

// expire ends the freshness of a resource, also in the records of peers.
func (u *request) expire(name blobs.Digest) {
	u.cache.headers.Put(name, representation{time: time.Now(), volatile: true})
	if e, ok := load(u.cache.Records, name); ok && e.Lifetime > 0 {
		e.Age, e.Lifetime = 0, 0
		u.store(name, e)
	}
}

// Record returns a record for a peer.
func (c *Cache) Record(kind string, name blobs.Digest) (responses.Response, bool) {
	if turn, ok := c.turns.Load(name); ok && kind == AwaitedKind {
		select {
		case <-turn.(chan struct{}):
		case <-time.After(awaitTimeout):
		}
	}
	if e, _ := c.headers.Get(name); e.hasBody() && kind == AwaitedKind {
		return encode(e), true
	}
	return c.Records.Get(responses.Name{Digest: name})
}

// add adds a response to the known ones, which are sorted from the latest on.
func (u *request) add(e representation, ok bool) {
	isPublic := e.Status == http.StatusOK && httpcache.Public(e.Header)
	if !ok || (e.borrowed && !isPublic) {
		return
	}
	if e, ok = u.vet(e); !ok {
		return
	}
	u.known = append(u.known, e)
	slices.SortStableFunc(u.known, func(a, b representation) int { return b.time.Compare(a.time) })
}

// latest returns the latest known response that applies to the request. A borrowed one only stands
// in for none.
func (u *request) latest() (latest representation) {
	for _, e := range u.known {
		if e.Status == http.StatusOK && !u.selects(e) {
			continue
		}
		if !e.borrowed {
			return e
		}
		if !latest.borrowed {
			latest = e
		}
	}
	return latest
}

// borrowable returns the names of the public responses that a client with credentials may check.
func (u *request) borrowable() []blobs.Digest {
	latest := u.latest()
	if !u.hasCredentials() || (latest.hasBody() && !latest.borrowed) {
		return nil
	}
	return []blobs.Digest{u.nameOf(publicRecord, u.anonymous, ""), u.nameOf(resourceRecord, u.anonymous, "")}
}

// ownVariants returns the names that the client's variant may have, if the latest known
// response is another.
func (u *request) ownVariants() (names []blobs.Digest) {
	if len(u.known) > 0 && u.known[0].Status == http.StatusOK && !u.selects(u.known[0]) {
		for _, coding := range []string{"some", ""} {
			variant := httpcache.Variant(u.whole, http.Header{"Vary": u.known[0].Header["Vary"], "Content-Encoding": {coding}})
			names = append(names, u.replacedName(variant, u.known[0].Target))
		}
	}
	return names
}

// recall replaces the known responses by those of this host.
func (u *request) recall() {
	u.known = nil
	u.add(load(u.cache.Records, u.name))
	u.add(u.cache.headers.Get(u.name))
	for _, name := range u.ownVariants() {
		u.add(load(u.cache.Records, name))
	}
	for _, name := range u.borrowable() {
		e, ok := load(u.cache.Records, name)
		e.borrowed = true
		u.add(e, ok)
	}
}

// learner returns a function that adds a peer's record, and reports whether it ends the search.
func (u *request) learner(borrowed bool) func(peer.AddrInfo, []byte) bool {
	asked := time.Now()
	return func(from peer.AddrInfo, record []byte) bool {
		r, _ := responses.ParseShared(record, asked)
		e, ok := decode(r.Response)
		e.peer, e.borrowed = from, borrowed
		u.add(e, ok)
		next := decide(u.situation(u.latest()))
		return next == serveFresh || next == serveChecked
	}
}

// askPeers adds the records of peers to the known responses.
func (u *request) askPeers() {
	u.phase = askedPeers
	u.ask(false, u.name)
	u.ask(false, u.ownVariants()...)
	u.ask(true, u.borrowable()...)
}

// ask waits longer after a failure, when the peers are the only source. Missing the latest record
// could then pair a new index with an old file.
func (u *request) ask(borrowed bool, names ...blobs.Digest) {
	for _, name := range names {
		learn, answered := u.learner(borrowed), false
		take := func(from peer.AddrInfo, record []byte) bool {
			answered = true
			return learn(from, record)
		}
		if u.failure == nil {
			u.cache.Blobs.Consult(u.Context(), name, RecordKind, take)
		} else {
			for _, record := range u.cache.Blobs.AskPeers(u.Context(), name, RecordKind) {
				take(peer.AddrInfo{}, record)
			}
		}
		if !answered {
			u.missing = append(u.missing, name)
		}
	}
}
