package rostersync

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const podCode = statelessPrefix + "pods"

func hostNumber(n int) idspace.ID { return idspace.Hash(fmt.Append(nil, n)) }

// podKeeper returns the Keeper of a host with a stateless invitation.
func podKeeper(t testing.TB, id idspace.ID) *Keeper {
	k, err := Open(Config{Self: id, Network: "n", Signer: KeyID(InvitationKey("signer")), Invitation: podCode, Service: fakeService{}})
	if err != nil {
		t.Fatal(err)
	}
	k.catchUp = newCatchUp(k.Roster(), nil)
	return k
}

// memberKeeper is like lockedKeeper, with a stateless invitation and further hosts.
func memberKeeper(t testing.TB, hosts int) *Keeper {
	shared, err := Sign(roster.Statement{Kind: roster.Shared, Invitation: KeyID(InvitationKey(podCode))}, "n", InvitationKey("signer"))
	all := [][]byte{shared.Envelope}
	for i := range hosts {
		all = append(all, signed(t, "signer", "n", roster.Joined, hostNumber(-i)).Envelope)
	}
	k := lockedKeeper(t, nil)
	if err := errors.Join(err, k.Add(all)); err != nil {
		t.Fatal(err)
	}
	return k
}

// A link is the Transport from a new host to a member. It counts the bytes that the host receives.
type link struct {
	Transport
	member   *Keeper
	host     idspace.ID
	perByte  time.Duration
	breakAt  int64 // the number of bytes after which each stream breaks, or 0
	received atomic.Int64
}

func (l *link) Open(ctx context.Context, _ idspace.ID) (io.ReadWriter, error) {
	near, far := net.Pipe()
	context.AfterFunc(ctx, func() { near.Close() })
	go l.member.Serve(ctx, far, l.host)
	var r io.Reader = slowReader{near, l}
	if l.breakAt > 0 {
		r = io.LimitReader(r, l.breakAt)
	}
	return pipe{r, near}, nil
}

type slowReader struct {
	io.Reader
	link *link
}

func (r slowReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.link.received.Add(int64(n))
	time.Sleep(time.Duration(n) * r.link.perByte) // bubble: the test's, unless perByte is 0
	return n, err
}

func sizeOf(k *Keeper) int64 {
	return int64(len(bytes.Join(Envelopes(k.Roster().All()), []byte(".."))))
}

func TestNewHostReceivesALargeRosterOnce(t *testing.T) {
	member := memberKeeper(t, 1000)
	for name, breakAt := range map[string]int64{"from five seeds": 0, "over streams that break": sizeOf(member) / 4} {
		synctest.Test(t, func(t *testing.T) {
			k, l := podKeeper(t, stranger), &link{member: member, host: stranger, perByte: 80 * time.Microsecond, breakAt: breakAt}
			k.transport = l
			var seeds sync.WaitGroup
			for range 5 {
				seeds.Go(func() {
					for try := 0; try < 20 && k.exchange(t.Context(), self) != nil; try++ {
						if n := k.Roster().Len(); n != 0 && n != member.Roster().Len() {
							t.Errorf("%s: %d statements are in effect", name, n)
						}
					}
				})
			}
			seeds.Wait()
			if got, size := l.received.Load(), sizeOf(member); k.Roster().Summary() != member.Roster().Summary() || got > 2*size {
				t.Errorf("%s: received %d bytes and %d statements of a roster of %d bytes", name, got, k.Roster().Len(), size)
			}
		})
	}
}

func TestStalledDownloadDelaysOthersBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := download{isNeeded: func() bool { return true }}
		stalled, other, began := batchOf(downloadStep), batchOf(2*downloadStep), time.Now()
		if first, second := d.progress(stalled), d.progress(other); first != nil || second != errDownloading {
			t.Fatalf("two exchanges at once: %v, %v", first, second)
		}
		if _, err := d.await(t.Context(), other); err != nil || time.Since(began) != stallTime || d.progress(other) != nil {
			t.Errorf("after %v, the other exchange has no turn: %v", time.Since(began), err)
		}
		d.end(other)
		if d.progress(batchOf(2*downloadStep)) != nil || d.hasBegun() {
			t.Error("a repetition of the same statements has got the turn")
		}
		if d.progress(batchOf(3*downloadStep)) != nil || !d.hasBegun() {
			t.Error("further statements have not got the turn")
		}
		if d.isNeeded = func() bool { return false }; d.hasBegun() || d.progress(batchOf(downloadStep)) != nil {
			t.Error("an exchange of an admitted host has to wait")
		}
	})
}

func batchOf(count int) *batch {
	b := &batch{fresh: map[roster.Statement]roster.Signed{}}
	for i := range count {
		b.fresh[roster.Statement{Host: hostNumber(i)}] = roster.Signed{}
	}
	return b
}

// replay is a Transport whose peer sends the given bytes.
type replay struct {
	Transport
	sent []byte
}

func (r replay) Open(context.Context, idspace.ID) (io.ReadWriter, error) {
	return pipe{bytes.NewReader(r.sent), io.Discard}, nil
}

func TestRemovedHostCannotCompleteAPartialRoster(t *testing.T) {
	member := memberKeeper(t, 200)
	former := slices.DeleteFunc(member.Roster().All(), func(s roster.Signed) bool { return s.Kind == roster.Removed })
	former = append(former, signed(t, "signer", "n", roster.Kept, laptop))
	sent := append(transcript(greeting{Summary: roster.Summary{1}}, former...), "\x02{}"...)
	for i := range 20 {
		id := hostNumber(1000 + i)
		k, err := Open(Config{Self: id, Network: "n", Signer: KeyID(InvitationKey("signer")), Invitation: "code", Service: fakeService{}})
		if err := errors.Join(err, member.Add([][]byte{signed(t, "signer", "n", roster.Joined, id).Envelope})); err != nil {
			t.Fatal(err)
		}
		k.catchUp, k.transport = newCatchUp(k.Roster(), nil), &link{member: member, host: id, breakAt: sizeOf(member) / 3}
		if k.exchange(t.Context(), self) == nil || !k.download.hasBegun() {
			t.Fatal("the first exchange has left no partial roster")
		}
		k.transport = replay{sent: sent}
		if err := k.exchange(t.Context(), laptop); !k.Bars(laptop) {
			t.Errorf("host %d trusts the removed host: %v", i, err)
		}
	}
}

func TestPodStartsLeaveNothingBehind(t *testing.T) {
	member := memberKeeper(t, 0)
	before := member.Roster()
	var first int64
	for i := range sizetest.Of(20, 200, 100_000) {
		k, l := podKeeper(t, hostNumber(i)), &link{member: member, host: hostNumber(i)}
		k.transport = l
		if err := k.exchange(t.Context(), self); err != nil || k.Bars(self) || member.Bars(hostNumber(i)) {
			t.Fatalf("pod %d is not admitted: %v", i, err)
		}
		if first = cmp.Or(first, l.received.Load()); l.received.Load() != first {
			t.Fatalf("pod %d has received %d bytes, and the first %d", i, l.received.Load(), first)
		}
	}
	if member.Roster() != before || member.passes.Len() > maxPasses {
		t.Errorf("the member has %d statements and %d passes", member.Roster().Len(), member.passes.Len())
	}
}

func TestPassIsBoundToItsHostAndInvitation(t *testing.T) {
	pass, invitation := newPass(podCode, stranger), KeyID(InvitationKey(podCode))
	if got := VerifyPass(pass, stranger); got != invitation {
		t.Fatalf("a valid pass proves %v", got)
	}
	split := len(pass) - ed25519.SignatureSize
	otherSignature := append(pass[:split:split], newPass(NewCode(true), stranger)[split:]...)
	k := memberKeeper(t, 0)
	for i, forged := range [][]byte{nil, pass[1:], append(pass[:len(pass):len(pass)], 0), newPass(podCode, member), otherSignature, newPass(NewCode(true), stranger)} {
		if k.learn(stranger, forged); !k.Bars(stranger) {
			t.Errorf("forged pass %d admits its host", i)
		}
	}
	if k.learn(laptop, newPass(podCode, laptop)); !k.Bars(laptop) || !k.BarsPath(self, laptop[:]) {
		t.Error("a pass readmits a removed host")
	}
}

func TestRosterWarnsLongBeforeItIsFull(t *testing.T) {
	now := time.Unix(2e9, 0)
	for _, c := range []struct {
		old, recent int
		warns       bool
	}{
		{0, 0, false}, {0, roster.MaxHosts/16 - 1, false}, {0, roster.MaxHosts / 16, true},
		{roster.MaxHosts / 16, 167, false}, {roster.MaxHosts / 16, 168, true},
		{roster.MaxHosts*7/8 - 1, 0, false}, {roster.MaxHosts * 7 / 8, 0, true},
	} {
		all := make([]roster.Signed, c.old+c.recent)
		for i := range all {
			all[i].Statement = roster.Statement{Kind: roster.Joined, Host: hostNumber(i), At: now.Unix() - 25*3600}
			if i < c.recent {
				all[i].At = now.Unix()
			}
		}
		if got := growthConditions(new(roster.Roster).With(all), now); (len(got) > 0) != c.warns {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
