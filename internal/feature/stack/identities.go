package stack

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/base/formats"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/internal/feature/values"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Each identity has its own keys in the datastore, so that nodes can share one. By default, libp2p
// gives a host a new identity at each start. A new identity therefore succeeds the stopped ones:
// it copies their values, and nothing else, and cleans up after those that have run only once.

// seenInterval is how often an identity in its first run records that it is still running.
const seenInterval = time.Hour

// maxSpared is how many of the identities that may be running in other processes keep their values.
const maxSpared = 8

// An identity is the record below /tapestry/NETWORK/identities for one node ID.
type identity struct {
	ID      idspace.ID `json:"id"`
	Overlay string     `json:"overlay"` // Config.Overlay
	Run     uint64     `json:"run"`     // random; see running
	Lasting bool       `json:"lasting"` // it has started more than once
	Seen    time.Time  `json:"seen"`
}

// running holds the runs of this process that have not stopped.
var running sync.Map

// softParts are the parts of an identity's data that expire, or that a node can do without. An
// identity with any other part, such as a register, is never deleted.
var softParts = []string{
	"formats", "generation", "neighbors", "stale-neighbors", "surroundings", "acquaintances",
	"writers", "votes", "received", "guests", "guests-reached", "published",
}

func (s *Stack) networkKey(name string) datastore.Key {
	return datastore.NewKey("/tapestry/" + s.Overlay.Network + "/" + name)
}

func (s *Stack) identityKey(id idspace.ID) datastore.Key {
	return s.networkKey("identities/" + id.String())
}

// openIdentity records this run. It must precede the start of the node, which adds a generation.
func (s *Stack) openIdentity(ctx context.Context, overlay string) (err error) {
	n := s.Overlay
	s.identity = identity{ID: n.Self, Overlay: overlay, Run: rand.Uint64()}
	if s.identity.Lasting, err = n.Store.Has(ctx, datastore.NewKey(n.StoreKey("generation"))); err != nil {
		return err
	}
	if !s.identity.Lasting {
		if err := s.succeed(ctx); err != nil {
			logger.Warnw("cannot take over from the former identities in the datastore", "network", n.Network, "error", err)
		}
	}
	return s.saveIdentity(ctx)
}

func (s *Stack) saveIdentity(ctx context.Context) error {
	record := s.identity
	record.Seen = time.Now()
	b, _ := json.Marshal(record) // cannot fail
	return s.Overlay.PutSynced(ctx, s.identityKey(record.ID), b)
}

// markRunning keeps other identities away from this one's data until the node stops.
func (s *Stack) markRunning() {
	running.Store(s.identity.Run, true)
	s.Overlay.Spawn(func(ctx context.Context) {
		defer running.Delete(s.identity.Run)
		for job.Sleep(ctx, seenInterval) {
			if !s.identity.Lasting {
				_ = s.saveIdentity(ctx) // There are many more attempts within values.TTL.
			}
		}
	})
}

// succeed takes over from the stopped identities of the same overlay. The latest one that has run
// only once loses nothing, because its key may return.
func (s *Stack) succeed(ctx context.Context) (errs error) {
	var stopped []identity
	for e, err := range datastore.QueryIter(ctx, s.Overlay.Store, query.Query{Prefix: s.networkKey("identities").String()}) {
		var other identity
		if err != nil {
			return err
		}
		if json.Unmarshal(e.Value, &other) != nil || other.ID == s.identity.ID || other.Overlay != s.identity.Overlay {
			continue
		}
		if _, isRunning := running.Load(other.Run); !isRunning {
			stopped = append(stopped, other)
		}
	}
	slices.SortFunc(stopped, func(a, b identity) int { return b.Seen.Compare(a.Seen) })
	latest := slices.IndexFunc(stopped, func(other identity) bool { return !other.Lasting })
	for i, other := range stopped {
		err := s.adoptValues(ctx, s.networkKey(other.ID.String()))
		mayRun := i < maxSpared && time.Since(other.Seen) < 2*seenInterval
		if err == nil && !other.Lasting && i != latest && !mayRun {
			err = s.cleanUp(ctx, other)
		}
		errs = errors.Join(errs, err)
	}
	return errs
}

func (s *Stack) adoptValues(ctx context.Context, prefix datastore.Key) error {
	stamp, err := s.Overlay.Store.Get(ctx, prefix.ChildString("formats"))
	if err != nil && !errors.Is(err, datastore.ErrNotFound) {
		return err
	}
	if _, err := formats.Update(stamp, rosterFormats(), formats.Program()); err != nil {
		return err
	}
	return s.Values.Adopt(ctx, prefix.String()+"/")
}

// cleanUp deletes the values of an identity, which this node has adopted. It also deletes the rest,
// if that is only soft state and has expired.
func (s *Stack) cleanUp(ctx context.Context, other identity) error {
	n, prefix := s.Overlay, s.networkKey(other.ID.String())
	var obsolete, rest []datastore.Key
	spent := time.Since(other.Seen) > values.TTL+seenInterval
	if spent {
		spent, _ = journal.IsSpent(ctx, n.Store, n.Network, other.ID) // An unreadable journal stays.
	}
	for e, err := range datastore.QueryIter(ctx, n.Store, query.Query{Prefix: prefix.String(), KeysOnly: true}) {
		if err != nil {
			return err
		}
		key := datastore.RawKey(e.Key)
		if part := key.List()[len(prefix.List())]; part == values.Part || part == values.OfflinePart {
			obsolete = append(obsolete, key)
		} else if spent = spent && slices.Contains(softParts, part); spent {
			rest = append(rest, key)
		}
	}
	if spent {
		obsolete = slices.Concat(obsolete, rest, []datastore.Key{s.identityKey(other.ID)})
	}
	b, err := n.Store.Batch(ctx)
	if err != nil {
		return err
	}
	for _, key := range obsolete {
		err = errors.Join(err, b.Delete(ctx, key))
	}
	return errors.Join(err, b.Commit(ctx))
}
