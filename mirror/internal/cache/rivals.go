package cache

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// All machines behind a slow one receive at its rate. If each raced the origin, a chain would save
// little. So a machine asks its two predecessors how they are doing, and races another source only
// if it is the first behind the bottleneck. Those that follow it keep their places.

const (
	// progressKind is the kind of the record that holds a progress.
	progressKind = "progress"
	// A peer pulls away if it is much faster, and ahead by 1/leadShare of the blob. A
	// brief stall thus does not split a chain.
	leadShare = 32
)

// A progress describes a machine's copy of a blob, as JSON.
type progress struct {
	Have    int64          `json:"have"`
	Whole   bool           `json:"whole,omitempty"`
	Head    bool           `json:"head,omitempty"`    // it downloads from the origin
	Waiting bool           `json:"waiting,omitempty"` // which has not responded yet
	Source  *peer.AddrInfo `json:"source,omitempty"`  // the peer that it downloads from, if any
	Age     time.Duration  `json:"age,omitempty"`     // since it has turned to that source
	Rate    float64        `json:"rate,omitempty"`    // bytes per second in that time
	Idle    time.Duration  `json:"idle,omitempty"`    // since bytes have last arrived
}

// progressRecord returns the progress of a blob that peers may have.
func (srv *peerServer) progressRecord(d Digest) ([]byte, bool) {
	file, err := srv.local.findPublic(srv.ctx, d)
	if err != nil {
		return nil, false
	}
	defer file.Close()
	p := progress{Have: file.Have(), Whole: file.Verified()}
	if at := srv.chains.get(d).position; at.intake != nil {
		p.Head, p.Source = at.head, at.source
		_, sized := file.KnownSize()
		p.Waiting = at.head && !sized
		p.Age = time.Since(at.since)
		p.Rate = at.rate()
		p.Idle = p.Age - time.Duration(at.latest.Load())
	}
	text, err := json.Marshal(p)
	return text, err == nil
}

// progressOf asks a peer for its progress.
func (c *peerClient) progressOf(ctx context.Context, p peer.AddrInfo, d Digest) (at progress, ok bool) {
	text, err := c.readRecord(job.WithoutQueuing(ctx), p, d, progressKind)
	if err != nil || json.Unmarshal(text, &at) != nil {
		return progress{}, false
	}
	return at, true
}

// progressOf is like peerClient.progressOf, but gives up after peerTimeout.
func (d *download) progressOf(ctx context.Context, p peer.AddrInfo) (at progress, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, d.peerTimeout())
	defer cancel()
	return d.peers.progressOf(ctx, p, d.digest)
}

// rivals returns the sources that may be faster than the peer on first and its helpers.
func (d *download) rivals(ctx context.Context, first *peerStream, pace transfer.Pace) (rivals []transfer.Rival) {
	others, behind := d.known, true
	if !first.whole {
		others, behind = d.lookAhead(ctx, first, pace)
	}
	others = slices.DeleteFunc(slices.Clone(others), func(p peer.AddrInfo) bool {
		return !d.usable(p.ID) || slices.Contains(pace.Peers, string(p.ID))
	})
	if len(others) > 0 {
		d.considered++
		p := others[(d.considered-1)%len(others)]
		if at, ok := d.progressOf(ctx, p); ok && d.pullsAway(at, pace) {
			rivals = append(rivals, d.peerRival(p, d.peers.inZone(first.peer.ID) && !d.peers.inZone(p.ID)))
		}
	}
	if d.hasOrigin() && (behind || pace.Stalled) {
		origin := d.originRival()
		if !first.whole && first.hops > 0 { // A search would lead back to the same chain.
			origin.Won = func() { d.originOnly = true }
		}
		rivals = append(rivals, origin)
	}
	if behind && !first.whole { // The peer's source is busy with that peer, and would halve its rate.
		slices.Reverse(rivals)
	}
	return rivals
}

// lookAhead returns the source of the peer that this machine follows, if it has one. behind reports
// whether the bottleneck may be that peer itself.
func (d *download) lookAhead(ctx context.Context, first *peerStream, pace transfer.Pace) (source []peer.AddrInfo, behind bool) {
	if first.hops == 0 {
		return nil, true
	}
	began, had := time.Now(), d.file.Have()
	at, ok := d.progressOf(ctx, first.peer)
	if !ok {
		silent := time.Since(began) >= d.peerTimeout() && d.file.Have() == had
		return nil, silent
	}
	// A peer that has just changed its source, or gets whole chunks, is faster than it seems.
	fasterThanItSeems := at.Age < minPeerTimeout || (pace.Trails(at.Rate) && at.Idle < minPeerTimeout)
	if !d.pullsAway(at, pace) && fasterThanItSeems {
		return nil, false
	}
	if at.Source != nil {
		source = append(source, *at.Source)
	}
	return source, d.pullsAway(at, pace) || at.Head
}

func (d *download) pullsAway(at progress, pace transfer.Pace) bool {
	return at.Whole || (pace.Trails(at.Rate) && at.Have-d.file.Have() > d.size/leadShare)
}

func (d *download) originRival() transfer.Rival {
	open := func(ctx context.Context, _, length int64) (io.ReadCloser, error) {
		body, _, err := d.origins.open(ctx, d.blob, span{0, length}) // An origin without ranges would send the prefix too.
		return body, err
	}
	return transfer.Rival{Name: "origin " + d.blob.OriginID, Costly: true, Open: open}
}

// peerRival returns p as a rival. Its sample is discarded, so Blob.Allow applies only if it wins.
func (d *download) peerRival(p peer.AddrInfo, costly bool) transfer.Rival {
	open := func(ctx context.Context, offset, length int64) (io.ReadCloser, error) {
		s, err := d.peers.dial(ctx, p, d.digest, singlePath, span{offset, offset + length}, nil)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, s.close)
		return meteredBody{s.body, streamConn{Stream: s.stream}, d.peers.counter(p.ID)}, nil
	}
	return transfer.Rival{Name: string(p.ID), Costly: costly, Open: open, Won: func() { d.winner = p }}
}

// A headRace compares this machine with a head of a chain that has no data yet.
type headRace struct {
	head     peer.ID
	began    time.Time
	answered chan time.Time // gets the time at which the origin has responded to this machine
	deadline time.Time      // for the head, once that is known
}

// isStuck reports whether a peer that has refused a request is the head of a chain, and still waits
// for an origin that has since responded to this machine. A referral counts too, so that machines
// find out at the same time, and not each in its turn as the head's follower.
func (d *download) isStuck(p peer.ID, refused *refusal) bool {
	referred := len(refused.instead) > 0
	mayBeHead := refused.head || (!referred && p == d.holder.ID)
	if !d.hasOrigin() || !mayBeHead {
		return false
	}
	race := &d.headRace
	if race.head != p {
		*race = headRace{head: p, began: time.Now()}
	}
	directlyBehindHead := refused.head && !referred
	if race.answered == nil && (directlyBehindHead || time.Since(race.began) >= joinTimeout) {
		answered := make(chan time.Time, 1)
		race.answered = answered
		d.group.Go(func() {
			if _, err := d.originSize(d.group.Context()); err == nil {
				answered <- time.Now()
			}
		})
	}
	stuck := d.isOverdue(p)
	if stuck {
		d.sources.Failed(string(p))
	}
	return stuck
}

// remainsStuck is like isStuck, but needs no request for the blob, which the head would hold.
func (d *download) remainsStuck(ctx context.Context, p peer.AddrInfo) bool {
	if !d.isOverdue(p.ID) {
		return false
	}
	at, _ := d.progressOf(ctx, p)
	return at.Waiting && d.isStuck(p.ID, &refusal{head: true})
}

// isOverdue reports whether p is a head to which the origin should have responded by now.
func (d *download) isOverdue(p peer.ID) bool {
	race := &d.headRace
	select {
	case at := <-race.answered:
		race.deadline = at.Add(d.peerTimeout() - joinTimeout)
	default:
	}
	return race.head == p && !race.deadline.IsZero() && time.Now().After(race.deadline)
}
