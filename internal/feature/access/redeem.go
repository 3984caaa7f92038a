package access

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// redeemTimeout bounds the wait for the signer, so that the new host learns why it has to retry.
const redeemTimeout = 4 * time.Second

// doubtfulPerSecond is the rate at which a node passes on requests whose invitations seem unknown
// or expired. Only the signer can refuse those, and a removed host can make any number of them.
const doubtfulPerSecond = 4

var errBusy = errors.New("it has too many requests with unknown or expired invitations")

// A grant is the signer's reply to a request.
type grant struct {
	rostersync.Verdict
	Statements [][]byte `json:"statements,omitempty"`
}

// Redeem implements rostersync.Service. It routes the request, which also reaches a signer behind a
// NAT.
func (s *Service) Redeem(ctx context.Context, request roster.Signed) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithTimeout(ctx, redeemTimeout)
	defer cancel()
	select {
	case <-s.started:
	case <-ctx.Done():
		return ctx.Err()
	}
	r := s.Keeper.Roster()
	v, _ := r.Invitation(request.Signer) // It may still be on its way here.
	if err := v.Check(); err != nil {
		return err
	}
	if time.Now().Unix() >= v.Until && !s.doubtful.Allow() {
		return errBusy
	}
	signers := r.SignerHosts()
	if v.Uses > 0 {
		signers = []idspace.ID{v.Host}
	}
	results := make(chan error, len(signers))
	for _, signer := range signers {
		calls.Go(func() { results <- s.redeemAt(ctx, signer, request) })
	}
	failure := errors.New("it does not know yet which host is the signer")
	for range signers {
		err := <-results
		if err == nil {
			return nil
		}
		if !errors.As(failure, new(roster.Refusal)) {
			failure = err
		}
	}
	if v.Uses > 0 && !errors.As(failure, new(roster.Refusal)) {
		return fmt.Errorf("%w; if the host that issued this invitation has stopped, ask for a new one", failure)
	}
	return failure
}

// AskForPass implements rostersync.Service.
func (s *Service) AskForPass(ctx context.Context, host idspace.ID) []byte {
	ctx, cancel := context.WithTimeout(ctx, redeemTimeout)
	defer cancel()
	d, _ := s.node.SendTo(ctx, host, rostersync.PassApp, nil) // Without a pass, the host stays barred.
	return d.Reply
}

// declareToken tells the signer of an invitation that this host has, but did not need. The host's
// removal then cancels it.
func (s *Service) declareToken(ctx context.Context) {
	if s.cfg.Invitation == "" || !s.Keeper.Roster().Lists(s.node.Self) {
		return
	}
	request, err := s.Keeper.Request("")
	if err != nil {
		logger.Errorw("cannot tell the signer of this host's token", "error", err)
		return
	}
	backoff := job.Backoff{Min: time.Second, Max: time.Minute}
	for !s.Keeper.Roster().HasToken(s.node.Self, request.Signer) {
		err := s.Redeem(ctx, request)
		if err == nil || errors.As(err, new(roster.Refusal)) || !job.Sleep(ctx, backoff.Next()) {
			return
		}
	}
}

func (s *Service) redeemAt(ctx context.Context, signer idspace.ID, request roster.Signed) error {
	if signer == s.node.Self {
		return s.admit(ctx, request)
	}
	d, err := s.node.SendTo(ctx, signer, redeemApp, request.Envelope)
	if err != nil {
		return fmt.Errorf("the overlay's signer must run to admit a host, but does not respond: %w", err)
	}
	var g grant
	if err := json.Unmarshal(d.Reply, &g); err != nil {
		return fmt.Errorf("reply of the signer: %w", err)
	}
	if err := g.Err(); err != nil {
		return err
	}
	return s.Keeper.Add(g.Statements)
}

func (s *Service) handleRedeem(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	request, err := rostersync.VerifyRequest(in.Payload, s.node.Network)
	if err != nil {
		return nil, err
	}
	verdict := rostersync.VerdictOf(s.admit(ctx, request))
	return json.Marshal(grant{verdict, rostersync.Envelopes(s.Keeper.Roster().About(request.Host))})
}

func (s *Service) admit(ctx context.Context, request roster.Signed) error {
	return s.sign(ctx, nil, func(r *roster.Roster) ([]roster.Statement, error) {
		return s.signer.Admit(r, request, time.Now().Unix())
	})
}
