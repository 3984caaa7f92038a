package rostersync

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// An idleTransport has no peers.
type idleTransport struct {
	Transport
	listening bool
}

func (tr *idleTransport) Listen()              { tr.listening = true }
func (*idleTransport) Connected() []idspace.ID { return nil }
func (*idleTransport) Contacts() []idspace.ID  { return nil }

func TestKeeperListensOnlyIfItTrustsASigner(t *testing.T) {
	for _, signer := range []idspace.ID{{}, KeyID(InvitationKey("signer"))} {
		synctest.Test(t, func(t *testing.T) {
			k, err := Open(Config{Self: self, Network: "n", Signer: signer, Store: new(fakeStore), Service: fakeService{}})
			if err != nil {
				t.Fatal(err)
			}
			tr, jobs := new(idleTransport), job.NewGroup()
			defer jobs.Stop()
			if k.Start(tr, jobs, nil); tr.listening == signer.IsZero() {
				t.Errorf("signer %v: listening is %v", signer, tr.listening)
			}
		})
	}
}

func TestOnChangeIsCalledOncePerChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, jobs := lockedKeeper(t, new(fakeStore)), job.NewGroup()
		defer jobs.Stop()
		k.Start(new(idleTransport), jobs, nil)
		var calls atomic.Int32
		k.OnChange(func() { calls.Add(1) })
		for i, host := range []idspace.ID{stranger, stranger, {5}} { // The second statement is known.
			synctest.Wait()
			before := calls.Load()
			if err := k.Add([][]byte{signed(t, "signer", "n", roster.Kept, host).Envelope}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if got, want := calls.Load()-before, []int32{1, 0, 1}[i]; got != want {
				t.Errorf("statement %d: %d calls, want %d", i, got, want)
			}
		}
	})
}
