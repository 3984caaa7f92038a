package rostersync

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Errors of Transport.Open after which an exchange is not repeated.
var (
	ErrUnsupported = errors.New("it does not know the overlay's signer")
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
	b := k.newBatch()
	defer k.download.end(b)
	partial, err := k.download.await(ctx, b)
	if err != nil {
		return err
	}
	s, err := k.transport.Open(ctx, peer)
	if err == nil {
		err = k.initiate(newConn(s), peer, b, partial)
	}
	switch {
	case errors.Is(err, ErrUnsupported):
		k.cfg.Service.Met(peer, nil)
		k.catchUp.record(k.Roster(), peer, uninformed)
	case errors.Is(err, ErrCredentials):
		k.catchUp.record(k.Roster(), peer, unreachable)
	case isRefusal(err) && k.Admits(peer):
		k.transport.Refused(peer, err)
	}
	return err
}

// Request returns this node's request for the invitation in its token.
func (k *Keeper) Request(name string) (roster.Signed, error) {
	return Sign(roster.Statement{Kind: roster.Request, Host: k.cfg.Self, Name: name}, k.cfg.Network, InvitationKey(k.cfg.Invitation))
}

// initiate runs an exchange, which fills b. If partial is not nil, the peer sends only what that
// lacks.
func (k *Keeper) initiate(c conn, peer idspace.ID, b *batch, partial *partial) error {
	own := k.greeting()
	if k.AwaitsAdmission() && k.pass == nil {
		request, err := k.Request(own.Name)
		if err != nil {
			return err
		}
		own.Request = request.Envelope
	}
	if partial != nil {
		own.Summary, b.known = partial.Summary(), partial.Roster
	}
	writeMessage(c, own)
	theirs, err := c.readGreeting()
	if err != nil {
		return err
	}
	k.offer(c, peer, theirs)
	if err := k.read(c, b, theirs); err != nil {
		return err
	}
	verdict, verdictErr := readMessage[Verdict](c)
	if partial != nil {
		if err := cmp.Or(verdictErr, verdict.Err()); err != nil || theirs.Summary == (roster.Summary{}) {
			return cmp.Or(err, errBarred) // The peer has withheld the rest, or has no roster.
		}
		k.download.discard() // If it is not valid, the next exchange starts over.
		if !partial.isCompletedBy(b) {
			return errors.New("its roster has other removals than the one that this node has begun to receive")
		}
		for _, s := range partial.All() {
			b.fresh[s.Statement] = s
		}
	}
	if err := cmp.Or(k.accept(b, peer, theirs), verdictErr); err != nil {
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
	// A member may be the only way to the signer, and be reachable only over its own connection.
	isMember := theirs.Summary != (roster.Summary{}) && theirs.Request == nil
	if downloading := k.download.hasBegun(); isMember && k.AwaitsAdmission() && (k.pass == nil || downloading) {
		k.Sync(peer)
		if downloading {
			return errDownloading
		}
	}
	writeMessage(c, k.greeting())
	b := k.newBatch()
	err = k.read(c, b, theirs)
	if err == nil {
		err = k.accept(b, peer, theirs)
	}
	k.download.end(b)
	if err != nil {
		return err
	}
	verdict := VerdictOf(k.admit(ctx, peer, theirs))
	k.offer(c, peer, theirs)
	writeMessage(c, verdict)
	return c.Flush()
}

func (k *Keeper) greeting() greeting {
	r := k.Roster()
	return greeting{
		Introduction: k.Introduce(k.cfg.Service.Introduction()), CatchingUp: !k.catchUp.isOver(),
		Summary: r.Summary(), Restrictions: r.Restrictions(),
	}
}

// Introduce adds the Keeper's part to the node's introduction.
func (k *Keeper) Introduce(in Introduction) Introduction {
	in.Pass = k.pass
	return in
}

func (k *Keeper) offer(c conn, peer idspace.ID, theirs greeting) {
	c.writeStatements(k.Roster().Offer(k.cfg.Self, peer, VerifyPass(theirs.Pass, peer), theirs.Summary))
}

// read reads a peer's statements into b. The caller must then call k.download.end.
func (k *Keeper) read(c conn, b *batch, theirs greeting) error {
	reported := 0
	err := c.readStatements(func(envelope []byte) error {
		if err := b.add(envelope); err != nil || len(b.fresh) < reported+downloadStep {
			return err
		}
		reported = len(b.fresh)
		return k.download.progress(b)
	})
	if err != nil {
		k.download.keep(b, theirs.Restrictions)
	}
	return err
}

// accept commits the statements of a peer, and takes note of its introduction.
func (k *Keeper) accept(b *batch, peer idspace.ID, theirs greeting) error {
	if err := k.commit(b); err != nil {
		return err
	}
	k.relearn(peer, theirs.Pass)
	k.cfg.Service.Met(peer, &theirs.Introduction)
	return nil
}

var errUnknownPass = errors.New("it does not know the invitation yet")

// admit returns nil if the roster admits a peer, if necessary after its request has been granted.
func (k *Keeper) admit(ctx context.Context, peer idspace.ID, theirs greeting) error {
	envelope := theirs.Request
	switch r := k.Roster(); {
	case r.IsRemoved(peer):
		return roster.ErrRemoved
	case r.Lists(peer), envelope == nil && k.admits(r, peer):
		return nil
	case r.IsCanceled(claimedInvitation(theirs.Pass)):
		return roster.ErrCanceled
	case theirs.Pass != nil:
		return errUnknownPass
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
