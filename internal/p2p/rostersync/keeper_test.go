package rostersync

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

var self, member, laptop, stranger = idspace.ID{1}, idspace.ID{2}, idspace.ID{3}, idspace.ID{4}

// signed signs a statement with the key of the given name.
func signed(t testing.TB, key, network string, kind roster.Kind, host idspace.ID) roster.Signed {
	s, err := Sign(roster.Statement{Kind: kind, Host: host}, network, InvitationKey(key))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

type fakeService struct{}

func (fakeService) Introduction() Introduction                    { return Introduction{} }
func (fakeService) AskForPass(context.Context, idspace.ID) []byte { return nil }
func (fakeService) Met(idspace.ID, *Introduction)                 {}
func (fakeService) Redeem(context.Context, roster.Signed) error   { return roster.ErrUnknown }

type fakeStore struct {
	data []byte
	err  error // of Save
}

func (*fakeStore) String() string { return "the store" }

func (s *fakeStore) Load() ([]byte, error) {
	if s.data == nil {
		return nil, fs.ErrNotExist
	}
	return s.data, nil
}

func (s *fakeStore) Save(b []byte) error {
	if s.err == nil {
		s.data = b
	}
	return s.err
}

// lockedKeeper returns a Keeper that lists self and member, and has removed laptop.
func lockedKeeper(t testing.TB, store Store) *Keeper {
	k, err := Open(Config{Self: self, Network: "n", Signer: KeyID(InvitationKey("signer")), Store: store, Service: fakeService{}})
	if err != nil {
		t.Fatal(err)
	}
	k.catchUp = newCatchUp(k.Roster(), nil)
	var all [][]byte
	for host, kind := range map[idspace.ID]roster.Kind{{}: roster.Locked, self: roster.Kept, member: roster.Kept, laptop: roster.Removed} {
		all = append(all, signed(t, "signer", "n", kind, host).Envelope)
	}
	if err := k.Add(all); err != nil {
		t.Fatal(err)
	}
	return k
}

// transcript returns what one end of an exchange sends.
func transcript(g greeting, statements ...roster.Signed) []byte {
	var b bytes.Buffer
	c := newConn(&b)
	writeMessage(c, g)
	c.writeStatements(statements)
	c.Flush()
	return b.Bytes()
}

type pipe struct {
	io.Reader
	io.Writer
}

// FuzzExchange checks that a peer without the signer's key neither changes nor reads the roster.
func FuzzExchange(f *testing.F) {
	forged := signed(f, "signer", "n", roster.Kept, member)
	forged.Envelope = bytes.Replace(forged.Envelope, member[:], stranger[:], 1)
	f.Add(transcript(greeting{}, forged))
	f.Add(transcript(greeting{}, signed(f, "other", "n", roster.Kept, stranger), signed(f, "signer", "m", roster.Kept, stranger)))
	f.Add(transcript(greeting{Request: signed(f, "code", "n", roster.Request, stranger).Envelope}))
	f.Add(append(transcript(greeting{Summary: roster.Summary{1}}), "\x0d{\"error\":\"x\"}"...))
	k := lockedKeeper(f, nil)
	before := k.Roster()
	f.Fuzz(func(t *testing.T, in []byte) {
		var out bytes.Buffer
		_ = k.Serve(t.Context(), pipe{bytes.NewReader(in), &out}, stranger)
		_ = k.initiate(newConn(pipe{bytes.NewReader(in), &out}), stranger, k.newBatch(), nil)
		if k.Roster() != before || bytes.Contains(out.Bytes(), before.About(member)[0].Envelope) {
			t.Fatal("the stranger has changed or read the roster")
		}
	})
}

func TestTruncatedExchangeAddsNothing(t *testing.T) {
	k := lockedKeeper(t, nil)
	in := transcript(greeting{}, signed(t, "signer", "n", roster.Kept, stranger))
	for size := range len(in) + 1 {
		err := k.Serve(t.Context(), pipe{bytes.NewReader(in[:size]), io.Discard}, member)
		if cut := size < len(in); k.Bars(stranger) != cut || (err != nil) != cut {
			t.Fatalf("after %d of %d bytes: error %v, barred: %v", size, len(in), err, k.Bars(stranger))
		}
	}
}

func TestExchangeLimits(t *testing.T) {
	for _, c := range []struct {
		count, size int
		ok          bool
	}{{0, 1, true}, {1, maxFrame, true}, {1, maxFrame + 1, false}, {maxStatements, 1, true}, {maxStatements + 1, 1, false}} {
		stream := newConn(new(bytes.Buffer))
		for range c.count {
			stream.writeFrame(make([]byte, c.size))
		}
		stream.writeFrame(nil)
		if err := stream.readStatements(func([]byte) error { return nil }); (err == nil) != c.ok {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestRequestIsBoundToItsHost(t *testing.T) {
	k, request := lockedKeeper(t, nil), signed(t, "code", "n", roster.Request, stranger).Envelope
	if err := k.admit(t.Context(), stranger, greeting{Request: request}); err != roster.ErrUnknown {
		t.Errorf("the host's own request: %v", err)
	}
	if err := k.admit(t.Context(), idspace.ID{9}, greeting{Request: request}); err == nil || err == roster.ErrUnknown {
		t.Errorf("a replayed request: %v", err)
	}
}

func TestSavedRoster(t *testing.T) {
	store := &fakeStore{err: errors.New("disk full")}
	k := lockedKeeper(t, store)
	if !k.Bars(laptop) || k.Saved().Len() != 0 || len(k.Conditions()) != 1 {
		t.Fatal("an unsaved removal must be enforced and reported, but not confirmed")
	}
	store.err = nil
	k.saveWithRetries()
	if k, err := Open(Config{Self: self, Store: store}); err != nil || !k.Bars(laptop) || !k.Bars(stranger) || k.Bars(member) || !k.active() {
		t.Errorf("the roster does not apply without settings: %v", err)
	}
	if _, err := Open(Config{Store: store, Signer: stranger}); err == nil {
		t.Error("another signer has taken the roster over")
	}
	for _, size := range []int{0, len(store.data) - 1} {
		if _, err := Open(Config{Store: &fakeStore{data: store.data[:size]}}); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("%d bytes of the roster: %v", size, err)
		}
	}
}

func TestCatchUp(t *testing.T) {
	r := new(roster.Roster).With([]roster.Signed{{Kind: roster.Removed, Host: idspace.ID{'x'}}})
	for _, c := range []struct {
		former, caughtUp, catchingUp, off string // a letter for each host
		over                              bool
	}{
		{"a", "a", "", "", false},
		{"ab", "aaa", "", "", false},
		{"ab", "apqr", "", "", false},
		{"ax", "ax", "", "", false},
		{"abx", "", "ab", "", true},
		{"abc", "ab", "", "", false},
		{"abcd", "a", "bc", "", false},
		{"abcd", "abc", "", "", true},
		{"ab", "", "", "ab", false},
		{"ab", "a", "", "b", false},
		{"abc", "a", "b", "c", true},
		{"abcd", "ab", "", "c", false},
	} {
		var former []idspace.ID
		for _, host := range []byte(c.former) {
			former = append(former, idspace.ID{host})
		}
		wait := newCatchUp(r, former)
		for i, host := range []byte(c.caughtUp + c.catchingUp) {
			wait.record(r, idspace.ID{host}, outcomeOf(greeting{CatchingUp: i >= len(c.caughtUp)}))
		}
		for _, host := range []byte(c.off) {
			wait.record(r, idspace.ID{host}, unreachable)
		}
		if wait.isOver() != c.over {
			t.Errorf("%+v: over = %v", c, wait.isOver())
		}
	}
}

func TestCatchUpIgnoresHostsListedMeanwhile(t *testing.T) {
	r := lockedKeeper(t, nil).Roster()
	wait := newCatchUp(r, []idspace.ID{member})
	for i := range byte(enoughAnswers) {
		r = r.With([]roster.Signed{signed(t, "signer", "n", roster.Joined, idspace.ID{9, i})})
		wait.record(r, idspace.ID{9, i}, informed)
	}
	if wait.isOver() {
		t.Error("new identities have ended the wait")
	}
}

func TestIncompleteBatchAddsNothing(t *testing.T) {
	k := lockedKeeper(t, nil)
	s, err := Sign(roster.Statement{Kind: roster.Canceled, Invitation: idspace.ID{9}, Uses: 1}, "n", InvitationKey("signer"))
	if err != nil || k.Add([][]byte{s.Envelope}) == nil || k.Roster().Has(s.Statement) {
		t.Errorf("a cancellation was accepted without its host: %v", err)
	}
}

func TestRemovalByAnOperatorNeedsTheSetting(t *testing.T) {
	store, removal := new(fakeStore), signed(t, "operator", "n", roster.Removed, laptop)
	k, err := Open(Config{Network: "n", Store: store, Operators: []idspace.ID{removal.Signer}})
	if err != nil || k.Add([][]byte{removal.Envelope}) != nil {
		t.Fatal("the removal has failed:", err)
	}
	for i, cfg := range []Config{{Store: store}, {Store: store, Signer: stranger}, k.cfg, {Store: store, Signer: removal.Signer}} {
		if _, err := Open(cfg); (err != nil) != (i < 2) {
			t.Errorf("configuration %d: %v", i, err)
		}
	}
}
