package rostersync

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// Errors of Transport.Open after which an exchange is not repeated.
var (
	ErrUnsupported = errors.New("it runs an older release, or does not know the overlay's signer")
	ErrCredentials = errors.New("the credentials do not match")
)

func (k *Keeper) syncAll() {
	for _, peer := range k.transport.Connected() {
		k.Sync(peer)
	}
}

// syncLoop runs exchanges with a peer until one has begun after the last call of Sync, and
// succeeded.
func (k *Keeper) syncLoop(peer idspace.ID) {
	ctx := k.jobs.Context()
	backoff := job.Backoff{Min: 250 * time.Millisecond, Max: 30 * time.Second}
	for k.takeSync(peer) {
		err := k.exchange(ctx, peer)
		if err == nil || isRefusal(err) || errors.Is(err, ErrUnsupported) || errors.Is(err, ErrCredentials) || k.IsRemoved(peer) {
			continue
		}
		logger.Debugw("exchanging rosters", "node", peer, "error", err)
		if slices.Contains(k.transport.Connected(), peer) && job.Sleep(ctx, backoff.Next()) {
			k.Sync(peer)
		}
	}
}

// takeSync reports whether an exchange with a peer is due. If not, its syncLoop must end.
func (k *Keeper) takeSync(peer idspace.ID) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.syncing[peer] {
		delete(k.syncing, peer)
		return false
	}
	k.syncing[peer] = false
	return true
}

// exchange reconciles the rosters of this node and a peer once.
func (k *Keeper) exchange(ctx context.Context, peer idspace.ID) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := k.transport.Open(ctx, peer)
	if err == nil {
		err = k.initiate(newConn(s), peer)
	}
	switch {
	case errors.Is(err, ErrUnsupported):
		k.cfg.Service.Met(peer, nil)
		k.catchUp.record(k.Roster(), peer, uninformed)
	case errors.Is(err, ErrCredentials):
		k.catchUp.record(k.Roster(), peer, unreachable)
	case isRefusal(err) && k.Roster().Admits(peer):
		k.transport.Refused(peer, err)
	}
	return err
}

// Request returns this node's request for the invitation in its token.
func (k *Keeper) Request(name string) (roster.Signed, error) {
	return Sign(roster.Statement{Kind: roster.Request, Host: k.cfg.Self, Name: name}, k.cfg.Network, InvitationKey(k.cfg.Invitation))
}

func (k *Keeper) initiate(c conn, peer idspace.ID) error {
	own := k.greeting()
	if k.mustRedeem(k.Roster()) {
		request, err := k.Request(own.Name)
		if err != nil {
			return err
		}
		own.Request = request.Envelope
	}
	writeMessage(c, own)
	theirs, err := c.readGreeting()
	if err != nil {
		return err
	}
	c.writeStatements(k.Roster().Offer(k.cfg.Self, peer, theirs.Summary))
	if err := k.receive(c, peer, theirs); err != nil {
		return err
	}
	verdict, err := readMessage[Verdict](c)
	if err != nil {
		return err
	}
	if verdict.Error == "" { // Otherwise the peer has withheld its roster.
		k.catchUp.record(k.Roster(), peer, outcomeOf(theirs))
	}
	return verdict.Err()
}

// Serve answers the exchange of a peer with valid credentials, which need not be admitted.
func (k *Keeper) Serve(ctx context.Context, s io.ReadWriter, peer idspace.ID) error {
	c := newConn(s)
	theirs, err := c.readGreeting()
	if err != nil {
		return err
	}
	writeMessage(c, k.greeting())
	if err := k.receive(c, peer, theirs); err != nil {
		return err
	}
	verdict := VerdictOf(k.admit(ctx, peer, theirs.Request))
	c.writeStatements(k.Roster().Offer(k.cfg.Self, peer, theirs.Summary))
	writeMessage(c, verdict)
	return c.Flush()
}

func (k *Keeper) greeting() greeting {
	return greeting{Introduction: k.cfg.Service.Introduction(), CatchingUp: !k.catchUp.isOver(), Summary: k.Roster().Summary()}
}

func (k *Keeper) receive(c conn, peer idspace.ID, theirs greeting) error {
	b := k.newBatch()
	if err := c.readStatements(b.add); err != nil {
		return err
	}
	if err := k.commit(b); err != nil {
		return err
	}
	k.cfg.Service.Met(peer, &theirs.Introduction)
	return nil
}

// admit returns nil if the roster admits a peer, if necessary after its request has been granted.
func (k *Keeper) admit(ctx context.Context, peer idspace.ID, envelope []byte) error {
	switch r := k.Roster(); {
	case r.IsRemoved(peer):
		return roster.ErrRemoved
	case r.Lists(peer), r.Admits(peer) && envelope == nil:
		return nil
	case envelope == nil:
		return roster.ErrUnlisted
	}
	request, err := VerifyRequest(envelope, k.cfg.Network)
	if err != nil {
		return err
	}
	if request.Host != peer {
		return errors.New("the request is for another host")
	}
	return k.cfg.Service.Redeem(ctx, request)
}
