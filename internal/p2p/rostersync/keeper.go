// Package rostersync keeps a node's roster: it verifies and persists statements, and reconciles
// them with the neighbors (docs/protocol/roster.md).
//
// Invariants: the roster grows only by statements that a trusted key has signed for this network,
// and no peer can add to the trusted keys. A node that trusts no key sends nothing.
package rostersync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	logging "github.com/ipfs/go-log/v2"
	"golang.org/x/sync/singleflight"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

var logger = logging.Logger("tapestry/net")

// Config configures a Keeper.
type Config struct {
	Self       idspace.ID
	Network    string
	Signer     idspace.ID   // the key that the token names, or zero
	Operators  []idspace.ID // if there are any, they are trusted instead of Signer
	Invitation string       // the code in the token, if any
	Store      Store        // nil keeps the roster in memory
	Service    Service
}

// Service is the part of a node above the Keeper.
type Service interface {
	Introduction() Introduction
	// Met reports a neighbor. The introduction is nil if the neighbor keeps no roster.
	Met(id idspace.ID, in *Introduction)
	// Redeem has the signer answer a request, and adds the admission to the roster.
	Redeem(ctx context.Context, request roster.Signed) error
	// AskForPass returns what a host replies at PassApp, or nil.
	AskForPass(ctx context.Context, host idspace.ID) []byte
}

// Transport is the part of a node below the Keeper.
type Transport interface {
	// Listen passes the streams of peers with valid credentials to Keeper.Serve from now on, and
	// announces Keeper.TrustedPrefixes.
	Listen()
	// Open opens a stream to a connected peer with valid credentials, which ends with ctx.
	Open(ctx context.Context, peer idspace.ID) (io.ReadWriter, error)
	// Dial connects to a peer.
	Dial(ctx context.Context, peer idspace.ID) error
	// Connected returns the overlay's nodes to which there is a connection.
	Connected() []idspace.ID
	// Contacts returns a few seeds and former neighbors.
	Contacts() []idspace.ID
	// Refused reports that a peer does not admit this node.
	Refused(peer idspace.ID, why error)
}

// A Keeper holds the roster of one node. It is safe for concurrent use. An open overlay has a nil
// Keeper, which supports the methods in gate.go.
type Keeper struct {
	cfg       Config
	loaded    *version
	current   atomic.Pointer[version]
	trusted   atomic.Pointer[[]idspace.ID]
	saver     *saver
	transport Transport
	jobs      *job.Group
	catchUp   *catchUp
	download  download
	shared    singleflight.Group // see share
	opened    time.Time

	pass       []byte                            // this node's own, or nil
	invitation idspace.ID                        // that of pass
	passes     lru.Cache[idspace.ID, idspace.ID] // the invitations of other hosts
	record     func(idspace.ID) *wire.NodeRecord // see UseRecords

	mu      sync.Mutex          // also serializes changes of current
	syncing map[idspace.ID]bool // the peers with a running syncLoop; true if it must repeat
}

// A version is the roster between two changes.
type version struct {
	roster   *roster.Roster
	replaced chan struct{}
}

// Open loads the saved roster.
func Open(cfg Config) (*Keeper, error) {
	r, err := load(cfg.Store)
	if err != nil {
		return nil, err
	}
	if r.IsLocked() && !cfg.Signer.IsZero() && r.LockedBy() != cfg.Signer {
		return nil, fmt.Errorf("%v belongs to an overlay with another signer: omit the token, or delete it to move this host to the new overlay", cfg.Store)
	}
	byOperator := func(s roster.Signed) bool { return s.Signer != cfg.Signer }
	if !r.IsLocked() && len(cfg.Operators) == 0 && slices.ContainsFunc(r.All(), byOperator) {
		return nil, fmt.Errorf("%v has removed hosts, which could return under new keys: restore --operator or WithAdmission, or delete it to admit them", cfg.Store)
	}
	k := &Keeper{cfg: cfg, saver: newSaver(cfg.Store, r), syncing: map[idspace.ID]bool{}, opened: time.Now()}
	k.download.isNeeded = k.AwaitsAdmission
	k.pass = newPass(cfg.Invitation, cfg.Self)
	k.invitation = claimedInvitation(k.pass)
	k.record = func(idspace.ID) *wire.NodeRecord { return nil }
	k.passes = lru.MustNew[idspace.ID, idspace.ID](maxPasses)
	k.loaded = &version{r, make(chan struct{})}
	k.current.Store(k.loaded)
	k.trusted.Store(new(trustedKeys(cfg, r)))
	return k, nil
}

// trustedKeys returns the keys whose new statements count. The saved lock stands in for a lost
// setting.
func trustedKeys(cfg Config, r *roster.Roster) []idspace.ID {
	keys := append(slices.Clone(cfg.Operators), r.LockedBy())
	if len(cfg.Operators) == 0 {
		keys = append(keys, cfg.Signer)
	}
	slices.SortFunc(keys, idspace.Compare)
	return slices.DeleteFunc(slices.Compact(keys), idspace.ID.IsZero)
}

// Start begins to exchange and save statements. former are the neighbors of the previous run.
func (k *Keeper) Start(t Transport, jobs *job.Group, former []idspace.ID) {
	k.transport = t
	k.jobs = jobs
	k.catchUp = newCatchUp(k.loaded.roster, former)
	if !k.active() || (len(former) == 0 && k.Roster().Len() == 0) {
		k.catchUp.end()
	}
	k.OnChange(k.syncAll)
	k.OnChange(k.saveWithRetries)
	if k.active() {
		t.Listen()
	}
}

// Roster returns the current roster.
func (k *Keeper) Roster() *roster.Roster { return k.current.Load().roster }

// Trusted returns the IDs of the keys whose statements count. The caller must not modify them.
func (k *Keeper) Trusted() []idspace.ID { return *k.trusted.Load() }

func (k *Keeper) active() bool { return k != nil && len(k.Trusted()) > 0 }

// Trust replaces the trusted keys.
func (k *Keeper) Trust(signer idspace.ID) {
	k.trusted.Store(&[]idspace.ID{signer})
	k.transport.Listen()
	k.syncAll()
}

// OnRestriction is like OnChange, for the changes that can bar a peer. A change since Open counts
// too.
func (k *Keeper) OnRestriction(f func()) {
	seen := k.loaded.roster.Restrictions()
	k.OnChange(func() {
		if now := k.Roster().Restrictions(); now != seen {
			seen = now
			f()
		}
	})
}

// OnChange calls f, in a goroutine of its own, after the roster has changed. One call may cover
// several changes.
func (k *Keeper) OnChange(f func()) {
	seen := k.loaded
	k.jobs.Go(func() {
		for {
			select {
			case <-seen.replaced:
				seen = k.current.Load()
				f()
			case <-k.jobs.Done():
				return
			}
		}
	})
}

// Add verifies statements, and adds all of them or none.
func (k *Keeper) Add(envelopes [][]byte) error {
	b := k.newBatch()
	for _, envelope := range envelopes {
		if err := b.add(envelope); err != nil {
			return err
		}
	}
	return k.commit(b)
}

// commit adds a batch to the roster. It takes effect even if it cannot be saved.
func (k *Keeper) commit(b *batch) error {
	if len(b.fresh) == 0 {
		return nil
	}
	if err := k.extend(b.statements()); err != nil {
		return err
	}
	_ = k.Save() // saveWithRetries and Conditions handle a failure.
	return nil
}

// extend does not keep a roster that restricts nothing, so that a refused host stores nothing.
func (k *Keeper) extend(statements []roster.Signed) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := k.current.Load()
	next := before.roster.With(statements)
	if !next.IsComplete() {
		return errors.New("a lock or a cancellation lacks hosts that it keeps")
	}
	if next != before.roster && next.Restrictions() != 0 {
		k.current.Store(&version{next, make(chan struct{})})
		close(before.replaced)
	}
	return nil
}

// Save writes the current roster, unless it has been saved.
func (k *Keeper) Save() error { return k.saver.save(k.Roster()) }

func (k *Keeper) saveWithRetries() {
	backoff := job.Backoff{Min: time.Second, Max: 30 * time.Second}
	for k.Save() != nil && job.Sleep(k.jobs.Context(), backoff.Next()) {
	}
}

// Saved returns the roster that a restart would load.
func (k *Keeper) Saved() *roster.Roster { return k.saver.status.Load().saved }
