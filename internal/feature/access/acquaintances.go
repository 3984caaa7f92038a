package access

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	logging "github.com/ipfs/go-log/v2"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

var logger = logging.Logger("tapestry/net")

const (
	// maxAcquaintances is the number of neighbors that a node remembers. They fit in one reply.
	maxAcquaintances = 200
	// maxFormerNames is the number of earlier names that a node remembers of each.
	maxFormerNames = 8
	// saveInterval is the minimum time between two writes of the acquaintances.
	saveInterval = time.Second
)

// An acquaintance is a current or former neighbor. Before the lock, the acquaintances of the
// running nodes are the only record of the hosts that are off. After it, they record new names.
type acquaintance struct {
	ID       idspace.ID `json:"id"`
	Name     []byte     `json:"name,omitempty"` // not a string, whose escapes could take six times the size
	Since    int64      `json:"since"`          // in Unix seconds
	Enforces bool       `json:"enforces,omitempty"`
	Signs    []byte     `json:"signs,omitempty"`  // see proveKey
	Former   [][]byte   `json:"former,omitempty"` // its earlier names, the latest last
}

// setName records the name that the host has now, and reports whether that is new.
func (e *acquaintance) setName(name string) bool {
	if name == "" || name == string(e.Name) {
		return false
	}
	former := slices.DeleteFunc(append(slices.Clone(e.Former), e.Name), func(b []byte) bool { return len(b) == 0 || string(b) == name })
	e.Former = former[max(0, len(former)-maxFormerNames):]
	e.Name = []byte(name)
	return true
}

// acquaintances persists the most recent neighbors. It is safe for concurrent use.
type acquaintances struct {
	store   datastore.Datastore // may be nil
	key     datastore.Key
	changed job.Signal
	trusted func() []idspace.ID
	secrets []idspace.ID // digests

	mu   sync.Mutex
	list []acquaintance // the most recent last
}

// savedAcquaintances is the stored form. The list is valid only with the same trusted keys or a
// common secret, so that the lock of a new overlay does not keep the hosts of the former one.
type savedAcquaintances struct {
	Trusted []idspace.ID   `json:"trusted"`
	Secrets []idspace.ID   `json:"secrets"`
	List    []acquaintance `json:"list"`
}

func loadAcquaintances(ctx context.Context, n *overlay.Node, trusted func() []idspace.ID, secrets []string) *acquaintances {
	a := &acquaintances{store: n.Store, key: datastore.NewKey(n.StoreKey("acquaintances")), changed: job.NewSignal(), trusted: trusted}
	if a.store == nil {
		return a
	}
	for _, secret := range secrets {
		a.secrets = append(a.secrets, idspace.Hash([]byte("tapestry acquaintances\n"+secret)))
	}
	var saved savedAcquaintances
	b, err := a.store.Get(ctx, a.key)
	if err == nil {
		err = json.Unmarshal(b, &saved)
	}
	a.restore(saved)
	if err != nil && !errors.Is(err, datastore.ErrNotFound) {
		logger.Warnw("cannot load the names of former neighbors", "error", err)
	}
	return a
}

func (a *acquaintances) restore(saved savedAcquaintances) {
	switch {
	case len(saved.Trusted) > 0 && slices.Equal(saved.Trusted, a.trusted()):
		a.list = saved.List
	case slices.ContainsFunc(saved.Secrets, func(digest idspace.ID) bool { return slices.Contains(a.secrets, digest) }):
		for _, e := range saved.List { // They may not know the new signer.
			a.list = append(a.list, acquaintance{ID: e.ID, Name: e.Name, Since: e.Since, Former: e.Former})
		}
	}
}

func (a *acquaintances) add(id idspace.ID, in *rostersync.Introduction) {
	a.mu.Lock()
	defer a.mu.Unlock()
	entry := acquaintance{ID: id, Since: time.Now().Unix()}
	i := slices.IndexFunc(a.list, func(e acquaintance) bool { return e.ID == id })
	changed := i < 0
	if !changed {
		entry = a.list[i]
		a.list = slices.Delete(a.list, i, i+1)
	}
	// A node that is starting or stopping may lack its name or the protocol, so neither is forgotten.
	if in != nil {
		renamed := entry.setName(in.Name)
		changed = changed || renamed || !entry.Enforces
		entry.Enforces = true
	}
	if in != nil && in.Signs != nil && !slices.Equal(in.Signs, entry.Signs) {
		entry.Signs = in.Signs
		changed = true
	}
	a.list = append(a.list[max(0, len(a.list)+1-maxAcquaintances):], entry)
	if changed {
		a.changed.Notify()
	}
}

// rename records the current name of a host, and reports whether the host is an acquaintance.
func (a *acquaintances) rename(id idspace.ID, name string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := slices.IndexFunc(a.list, func(e acquaintance) bool { return e.ID == id })
	if i >= 0 && a.list[i].setName(name) {
		a.changed.Notify()
	}
	return i >= 0
}

func (a *acquaintances) all() []acquaintance {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.list)
}

// keepSaved writes the list after each change, until ctx is done.
func (a *acquaintances) keepSaved(ctx context.Context) {
	for a.store != nil && ctx.Err() == nil {
		select {
		case <-a.changed:
			a.save(ctx)
			job.Sleep(ctx, saveInterval)
		case <-ctx.Done():
		}
	}
	if a.store != nil && len(a.changed) > 0 {
		a.save(ctx)
	}
}

func (a *acquaintances) save(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveInterval)
	defer cancel()
	b, err := json.Marshal(savedAcquaintances{a.trusted(), a.secrets, a.all()})
	if err == nil {
		err = a.store.Put(ctx, a.key, b)
	}
	if err != nil { // Other nodes remember these hosts too.
		logger.Debugw("saving the names of neighbors", "error", err)
	}
}
