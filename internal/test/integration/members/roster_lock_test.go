package members_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestLockRequiresContact(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		app := o.add(asMember, signer)
		sleep(2 * time.Second)
		signer.stop()
		web := o.add(asMember, app)
		o.start(signer)
		o.net.Partition(signer.index)
		check(t, o.join(signer))
		r, err := signer.Roster(t.Context())
		if err != nil || !r.Isolated {
			t.Fatalf("Roster = %+v, %v", r, err)
		}
		for _, keep := range [][]tapestry.Member{r.Members, nil} {
			if err := signer.LockOverlay(t.Context(), keep...); !errors.Is(err, tapestry.ErrIsolated) {
				t.Fatalf("LockOverlay(%v) = %v", keep, err)
			}
		}
		o.net.HealPartitions()
		sleep(2 * time.Minute)
		o.lock(signer)
		sleep(10 * time.Second)
		if !o.reaches(app, web) {
			t.Error("the host that has joined meanwhile is shut out")
		}
	})
}

// Hosts may have joined through the only neighbor, even if that one is to be removed.
func TestLockRequiresContactWithTheOnlyNeighbor(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		o.add(asMember, signer)
		sleep(2 * time.Second)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if err := signer.LockOverlay(canceled); !errors.Is(err, context.Canceled) {
			t.Fatalf("LockOverlay with a canceled context = %v", err)
		}
		o.net.Partition(signer.index)
		sleep(time.Minute)
		if err := signer.LockOverlay(t.Context()); !errors.Is(err, tapestry.ErrIsolated) {
			t.Fatalf("LockOverlay = %v", err)
		}
		o.net.HealPartitions()
		sleep(2 * time.Minute)
		check(t, signer.LockOverlay(t.Context()))
	})
}

func TestRosterHasAllNamesOfHostsThatAreOff(t *testing.T) {
	for _, locked := range []bool{false, true} {
		for _, signerSeesIt := range []bool{false, true} {
			withSignedOverlay(t, p2ptest.Config{}, func(t *testing.T, o *signedOverlay) {
				signer := o.add(asSigner)
				other := o.add(asMember, signer)
				db := o.create(asMember)
				runAs := func(name string) {
					check(t, db.SetAttribute("host", name))
					check(t, o.join(db, other))
					sleep(5 * time.Second)
				}
				runAs("db")
				if locked {
					o.lock(signer)
				}
				db.stop()
				witness := signer
				if !signerSeesIt {
					signer.stop()
					witness = other
				}
				o.start(db)
				runAs("db-old")
				db.stop()
				witness.stop()
				if signerSeesIt {
					other.stop()
				} else {
					o.start(other)
					check(t, o.join(other))
				}
				o.start(signer)
				if signerSeesIt {
					check(t, o.join(signer))
				} else {
					check(t, o.join(signer, other))
				}
				sleep(5 * time.Second)
				r, err := signer.Roster(t.Context())
				check(t, err)
				name, otherName := "db", "db-old" // Another node's report cannot rename a host.
				if signerSeesIt {
					name, otherName = otherName, name
				}
				hasName := func(m tapestry.Member) bool { return m.ID == db.ID() && m.Name == name }
				if !slices.ContainsFunc(r.Members, hasName) || !slices.Equal(r.FormerNames[db.ID()], []string{otherName}) {
					t.Errorf("locked: %v, seen by the signer: %v: %+v", locked, signerSeesIt, r)
				}
			})
		}
	}
}
