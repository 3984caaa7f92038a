package roster

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
)

// invited returns a locked roster with invitation 1, which is valid from 1000 to 2000.
func invited() (*Signer, *Roster) {
	s := NewSigner(idOf(0))
	return s, with(new(Roster), append(s.Lock(nil, 0), s.Invite(idOf(1), 0, 1000, 2000)...)...)
}

func TestInvitationValidity(t *testing.T) {
	s, r := invited()
	for now, want := range map[int64]error{999 - maxClockStep: ErrFuture, 1000 - maxClockStep: nil, 1999: nil, 2000: ErrExpired} {
		if _, err := s.Admit(r, requestOf(1, 1), now); err != want {
			t.Errorf("at %d: %v, want %v", now, err, want)
		}
	}
}

func TestCancellationVoidsAdmissionsOfRestoredSigner(t *testing.T) {
	s, backup := invited()
	early, _ := s.Admit(backup, requestOf(1, 1), 1500)
	r := with(backup, early...)
	r = with(r, s.Cancel(r, idOf(1))...)
	late, err := NewSigner(idOf(0)).Admit(backup, requestOf(2, 1), 1000)
	if r = with(r, late...); err != nil || !r.Admits(idOf(1)) || r.Admits(idOf(2)) {
		t.Errorf("error %v; the early host is admitted: %v; the late one: %v", err, r.Admits(idOf(1)), r.Admits(idOf(2)))
	}
}

func TestRestrictionsNeedTheirKeptHosts(t *testing.T) {
	s, r := invited()
	joined, _ := s.Admit(r, requestOf(1, 1), 1500)
	r = with(r, joined...)
	cancel := s.Cancel(r, idOf(1))
	for name, c := range map[string]struct {
		before *Roster
		batch  []Statement
	}{
		"lock":         {new(Roster), s.Lock([]Host{{ID: idOf(1)}, {ID: idOf(1)}}, 0)},
		"cancel":       {r, cancel},
		"cancel again": {r, s.Cancel(with(r, cancel...), idOf(1))},
	} {
		if !with(c.before, c.batch...).IsComplete() || with(c.before, c.batch[1:]...).IsComplete() {
			t.Errorf("%s: only the whole batch should be complete", name)
		}
	}
}

func TestHostThatARestoredSignerShutsOutCanReturn(t *testing.T) {
	s, backup := invited()
	forgotten, _ := s.Admit(backup, requestOf(1, 1), 1500)
	r := with(backup, slices.Concat(forgotten, s.Cancel(backup, idOf(1)), s.Invite(idOf(2), 0, 1000, 2000))...)
	again, err := s.Admit(r, requestOf(1, 2), 1600)
	if r.Admits(idOf(1)) || !slices.Contains(r.Hosts(), idOf(1)) || !with(r, again...).Admits(idOf(1)) {
		t.Errorf("the host should be shown as shut out, until it uses a new invitation: %v", err)
	}
}

func TestRemoveRefusesHostsWithTheKey(t *testing.T) {
	_, r := invited()
	for host, want := range []error{ErrSigner, ErrSigner, nil} {
		if _, err := NewSigner(idOf(1)).Remove(r, []Host{{ID: idOf(host)}}, Removal{}, 0); !errors.Is(err, want) {
			t.Errorf("host %d: %v, want %v", host, err, want)
		}
	}
}

func TestFullRosterStillRemoves(t *testing.T) {
	s, r := invited()
	var keep []Host
	for i := range MaxHosts - 1 {
		keep = append(keep, Host{ID: idOf(i)})
	}
	r = with(r, s.Lock(keep, 0)...)
	for i, want := range []error{nil, ErrFull} {
		statements, err := s.Admit(r, requestOf(MaxHosts+i, 1), 1000)
		if err != want {
			t.Fatalf("with %d hosts: %v, want %v", len(r.Hosts()), err, want)
		}
		r = with(r, statements...)
	}
	if statements, err := s.Remove(r, keep[1:2], Removal{}, 0); err != nil || with(r, statements...).Admits(keep[1].ID) {
		t.Errorf("the removal has failed: %v", err)
	}
}

func FuzzDecode(f *testing.F) {
	for _, size := range []int{0, 1, MaxName, MaxName + 1} {
		f.Add(Statement{Kind: Joined, Host: idOf(1), At: 7, Network: "default", Name: strings.Repeat("x", size)}.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := Decode(b); err == nil && (len(s.Name) > MaxName || !bytes.Equal(s.Encode(), b)) {
			t.Errorf("%x decodes to %+v", b, s)
		}
	})
}
