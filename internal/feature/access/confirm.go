package access

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// confirmTimeout is how long a removal keeps asking the running hosts, every confirmInterval.
const (
	confirmTimeout  = 5 * time.Second
	confirmInterval = 250 * time.Millisecond
)

func (s *Service) awaitConfirmations(ctx context.Context) Roster {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	repeating, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	job.Sleep(repeating, confirmInterval)
	for {
		r := s.survey(ctx)
		awaited := slices.DeleteFunc(slices.Clone(r.Members), func(m Member) bool { return !m.Admitted || !m.Running || m.Outdated || m.Confirmed })
		if !r.Incomplete && len(awaited) == 0 {
			return r
		}
		s.inform(ctx, awaited)
		if !job.Sleep(repeating, confirmInterval) {
			return r
		}
	}
}

// inform routes statements to hosts that no exchange has reached, such as the clients of routers
// that keep no roster.
func (s *Service) inform(ctx context.Context, hosts []Member) {
	ctx, cancel := s.node.WithTimeFraction(ctx, 0.2)
	defer cancel()
	notice := encodeNotice(s.Keeper.Roster())
	overlay.CallEach(hosts, maxQueries, func(m Member) {
		_, _ = s.node.SendTo(ctx, m.ID, noticeApp, notice) // The next survey shows the result.
	})
}

// encodeNotice returns the whole roster if that fits in a message, and otherwise the latest
// removals and cancellations that are valid on their own.
func encodeNotice(r *roster.Roster) []byte {
	removals := slices.DeleteFunc(r.All(), func(s roster.Signed) bool {
		return s.Kind != roster.Removed && (s.Kind != roster.Canceled || s.Uses > 0)
	})
	b, _ := json.Marshal(rostersync.Envelopes(r.All())) // Byte slices always encode.
	for ; len(b) > wire.MaxPayload; removals = removals[len(removals)/2:] {
		b, _ = json.Marshal(rostersync.Envelopes(removals))
	}
	return b
}

func (s *Service) handleNotice(_ context.Context, in overlay.Inbound) ([]byte, error) {
	var envelopes [][]byte
	if err := json.Unmarshal(in.Payload, &envelopes); err != nil {
		return nil, err
	}
	return nil, s.Keeper.Add(envelopes)
}
