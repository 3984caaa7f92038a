package roster

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func idOf(n int) idspace.ID { return idspace.ID{1, byte(n >> 16), byte(n >> 8), byte(n)} }

func with(r *Roster, statements ...Statement) *Roster {
	var all []Signed
	for _, s := range statements {
		all = append(all, Signed{Statement: s, Signer: idOf(-1)})
	}
	return r.With(all)
}

func requestOf(host, invitation int) Signed {
	return Signed{Kind: Request, Host: idOf(host), Signer: idOf(invitation)}
}

const none = -1

// A fact is an event that a host has heard of.
type fact struct {
	what             string
	host, invitation int
}

// A model is all that one host has heard.
type model map[fact]bool

func (m model) locked() bool { return m[fact{"locked", none, none}] }

func (m model) removed(host int) bool { return m[fact{"removed", host, none}] }

func (m model) admits(host int) bool {
	listed := !m.locked() || m[fact{"confirmed", host, none}]
	for f := range m {
		listed = listed || (f.what == "joined" && f.host == host && !m[fact{"canceled", none, f.invitation}])
	}
	return listed && !m.removed(host)
}

// admitsPod reports whether a host that may hold a stateless invitation is admitted.
func (m model) admitsPod(host, invitation int) bool {
	valid := m.locked() && m[fact{"shared", none, invitation}] && !m[fact{"canceled", none, invitation}]
	return m.admits(host) || (valid && !m.removed(host))
}

func (m model) cancel(invitation int) {
	for f := range maps.Clone(m) {
		if f.what == "joined" && f.invitation == invitation && !m[fact{"canceled", none, invitation}] {
			m[fact{"confirmed", f.host, none}] = true
		}
	}
	m[fact{"canceled", none, invitation}] = true
}

type disk struct {
	roster *Roster
	model  model
}

type testHost struct {
	disk
	backup disk
	signer *Signer // replaced at each restart
	side   int     // of the partition
	holds  int     // the stateless invitation in its token, or none
	id     int     // changes when it is reinstalled
	skew   int64
}

type testInvitation struct {
	run        *Signer
	at, until  int64
	uses, used int // used survives every restore
	stateless  bool
}

// A history has numHosts hosts. Host 0 is the signer, and host 1 has a backup of its key.
type history struct {
	*testing.T
	*rand.Rand
	now         int64
	hosts       [numHosts]testHost
	invitations []*testInvitation
	ids         int // the number of identities so far
}

const numHosts = 16

func (h *history) lock(at *testHost) {
	var keep []Host
	for i := range 5 {
		if i < 2 || h.IntN(3) > 0 {
			keep = append(keep, Host{ID: idOf(h.hosts[i].id)})
			at.model[fact{"confirmed", h.hosts[i].id, none}] = true
		}
	}
	at.model[fact{"locked", none, none}] = true
	at.model[fact{"signs", at.id, none}] = true
	at.roster = with(at.roster, at.signer.Lock(keep, h.now+at.skew)...)
}

func (h *history) invite(at *testHost) {
	now, id := h.now+at.skew, len(h.invitations)
	v := &testInvitation{run: at.signer, at: now, until: now + h.Int64N(3000), uses: h.IntN(3)}
	h.invitations = append(h.invitations, v)
	if v.stateless = h.IntN(4) == 0; v.stateless {
		at.model[fact{"shared", none, id}] = true
		at.roster = with(at.roster, at.signer.Share(idOf(id), now)...)
		return
	}
	at.model[fact{"invited", none, id}] = true
	at.roster = with(at.roster, at.signer.Invite(idOf(id), uint32(v.uses), v.at, v.until)...)
}

func (h *history) join(at, joining *testHost, id int) {
	host, v, now, m := joining.id, h.invitations[id], h.now+at.skew, at.model
	if v.stateless {
		joining.holds = id
	}
	valid := m[fact{"invited", none, id}] && !m[fact{"canceled", none, id}] && now < v.until && now >= v.at-maxClockStep &&
		(v.uses == 0 || (v.run == at.signer && v.used < v.uses))
	for user := range h.ids {
		valid = valid && !(m[fact{"joined", user, id}] && m[fact{"lost", user, none}])
	}
	declares := valid || (m[fact{"shared", none, id}] && !m[fact{"canceled", none, id}])
	statements, err := at.signer.Admit(at.roster, requestOf(host, id), now)
	if want := m.admits(host) || (valid && !m.removed(host)); want != (err == nil) {
		h.Fatalf("host %d with invitation %+v at %d: error %v, want admitted = %v", host, v, now, err, want)
	}
	if declares && m.admits(host) && !m[fact{"joined", host, id}] {
		m[fact{"holds", host, id}] = true
	}
	if err == nil && !m.admits(host) {
		v.used++
		m[fact{"joined", host, id}] = true
	}
	at.roster = with(at.roster, statements...)
}

func (h *history) remove(at *testHost, host int) {
	how := Removal{Force: h.IntN(2) == 0, KeepInvitations: h.IntN(3) == 0}
	statements, err := at.signer.Remove(at.roster, []Host{{ID: idOf(host)}}, how, h.now+at.skew)
	refused := host == at.id || (at.model[fact{"signs", host, none}] && !at.model.removed(host) && !how.Force)
	if refused != (err != nil) {
		h.Fatalf("host %d removes host %d with %+v: %v", at.id, host, how, err)
	}
	if refused {
		return
	}
	at.roster = with(at.roster, statements...)
	if !at.model.removed(host) && !how.KeepInvitations {
		at.model[fact{"lost", host, none}] = true
	}
	at.model[fact{"removed", host, none}] = true
	if how.KeepInvitations {
		return
	}
	for id := range h.invitations {
		if at.model[fact{"joined", host, id}] || at.model[fact{"holds", host, id}] {
			at.model.cancel(id)
		}
	}
}

func (h *history) operate(at *testHost) {
	recent := max(0, len(h.invitations)-1-h.IntN(3))
	switch n := h.IntN(20); {
	case !at.model.locked():
		h.lock(at)
	case n < 4 || len(h.invitations) == 0:
		h.invite(at)
	case n < 6:
		at.roster = with(at.roster, at.signer.Cancel(at.roster, idOf(recent))...)
		at.model.cancel(recent)
	case n < 8:
		h.remove(at, 1+h.IntN(h.ids-1))
	default:
		h.join(at, &h.hosts[h.IntN(numHosts)], recent)
	}
}

func (h *history) send(from, to int) {
	a, b := &h.hosts[from], &h.hosts[to]
	offer := a.roster.Offer(idOf(a.id), idOf(b.id), idOf(b.holds), b.roster.Summary())
	h.Shuffle(len(offer), func(i, j int) { offer[i], offer[j] = offer[j], offer[i] })
	hadRoster := b.roster.Len() > 0
	b.roster = b.roster.With(offer)
	trusted := a.model.admitsPod(b.id, b.holds)
	for f := range a.model {
		isAboutEnds := (f.host == a.id || f.host == b.id) && f.what != "signs"
		if trusted || isAboutEnds || (hadRoster && f == fact{"canceled", none, b.holds}) {
			b.model[f] = true
		}
	}
	h.check(to)
}

func (h *history) step() {
	h.now += h.Int64N(20)
	i := h.IntN([]int{2, numHosts}[h.IntN(2)])
	at, other := &h.hosts[i], h.IntN([]int{2, numHosts}[h.IntN(2)])
	switch n := h.IntN(30); {
	case n == 0:
		at.signer = NewSigner(idOf(i))
	case n < 3:
		at.backup = disk{at.roster, maps.Clone(at.model)}
	case n == 3:
		at.disk = disk{at.backup.roster, maps.Clone(at.backup.model)}
		at.signer = NewSigner(idOf(i))
	case n == 4:
		at.skew = []int64{0, 0, -200, 1000, -1e8, 1e8}[h.IntN(6)]
	case n == 5:
		at.side = h.IntN(2)
	case n == 6 && i >= 2: // A pod restarts, or a host is reinstalled.
		*at = newTestHost(h.ids, at.holds)
		h.ids++
	case n < 20 && i < 2:
		h.operate(at)
	case at.side == h.hosts[other].side:
		h.send(i, other)
		h.send(other, i)
	}
	h.check(i)
}

func newTestHost(id, holds int) testHost {
	return testHost{disk: disk{new(Roster), model{}}, backup: disk{new(Roster), model{}}, signer: NewSigner(idOf(id)), id: id, holds: holds}
}

func (h *history) check(at int) {
	if !h.hosts[at].roster.IsComplete() {
		h.Fatalf("at %d, the roster of host %d is incomplete", h.now, at)
	}
	for _, o := range h.hosts {
		if got := h.hosts[at].roster.AdmitsWith(idOf(o.id), idOf(o.holds)); got != h.hosts[at].model.admitsPod(o.id, o.holds) {
			h.Fatalf("at %d, host %d admits host %d with invitation %d: %v; it has heard %v", h.now, at, o.id, o.holds, got, h.hosts[at].model)
		}
	}
	for i := range h.ids + 1 {
		if got := h.hosts[at].roster.Admits(idOf(i)); got != h.hosts[at].model.admits(i) {
			h.Fatalf("at %d, host %d admits host %d: %v; it has heard %v", h.now, at, i, got, h.hosts[at].model)
		}
	}
}

func TestRandomHistories(t *testing.T) {
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(10, 40, 2000)), func(t *testing.T, seed uint64) {
		h := &history{T: t, Rand: rand.New(rand.NewPCG(seed, 0)), now: 1e9, ids: numHosts}
		for i := range h.hosts {
			h.hosts[i] = newTestHost(i, none)
		}
		for range 400 {
			h.step()
		}
		for i := range 3 * numHosts { // The partition heals.
			h.send(0, i%numHosts)
			h.send(i%numHosts, 0)
		}
		final := h.hosts[0]
		for i, at := range h.hosts {
			if final.model.admitsPod(at.id, at.holds) && at.roster.Summary() != final.roster.Summary() {
				t.Errorf("member %d has another roster than the signer", i)
			}
			for f := range at.model {
				if f.what == "joined" && !slices.Contains(final.roster.Hosts(), idOf(f.host)) {
					t.Errorf("host %d is hidden from the signer", f.host)
				}
			}
		}
	})
}
