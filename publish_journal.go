package tapestry

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/service/formats"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/services"
)

const (
	// pointersExpire is how long after a restart somebody may still store a pointer of the former run:
	// until its last token has run out, and the holder has checked that.
	pointersExpire = lease.Seldom*lease.Life + lease.Period
	// journalTimeout bounds removing a record.
	journalTimeout = 5 * time.Second
)

// nodeFormats are the formats of what a node keeps in its datastore, except the journal, which has
// a version of its own. A number grows when older versions cannot read the new layout.
var nodeFormats = formats.Parts{"neighbors": 1, "values": 1, "guests": 1, "registers": 1}

// checkFormats refuses a datastore that a newer version has written, before anything else is read.
func checkFormats(ctx context.Context, n *Node) error {
	at := datastore.NewKey("/tapestry/" + n.settings.network + "/" + n.id.String() + "/formats")
	return formats.Check(ctx, n.settings.store, at, nodeFormats)
}

// publishJournal publishes and withdraws objects, and writes that down first. After a restart it
// does what the journal says. A nil *publishJournal writes nothing down.
type publishJournal struct {
	node        *Node
	journal     *journal.Journal
	republisher *services.Republisher
	since       time.Time
	tooMany     bool // the former run has published more than may be served
}

// openJournal reads what the former run of n has written down. It returns nil without a datastore.
func openJournal(n *Node) (*publishJournal, error) {
	if n.settings.store == nil {
		return nil, nil
	}
	ctx := context.Background()
	if err := checkFormats(ctx, n); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDatastore, err)
	}
	opened, records, err := journal.Open(ctx, n.settings.store, n.settings.network, n.id)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDatastore, err)
	}
	j := &publishJournal{node: n, journal: opened, since: time.Now()}
	j.tooMany = records.Len() > n.settings.limits.WithDefaults().Served
	j.republisher = services.NewRepublisher(n.jobs, j, records)
	return j, nil
}

// stop ends publishing again, whether it is done or not.
func (j *publishJournal) stop() {
	if j != nil {
		j.republisher.Stop()
	}
}

// Errors is for the republisher, like the next methods.
func (j *publishJournal) Errors() foreach.Errors { return publishErrors{} }

// PublishFails logs an error.
func (j *publishJournal) PublishFails(err error) {
	logger.Warnw("what was published before cannot be published again for now", "network", j.node.settings.network, "error", err)
}

// Repeat does for one object what the former run was asked to do.
func (j *publishJournal) Repeat(ctx context.Context, key pointers.Key, state journal.State) error {
	ctx, cancel := j.node.limit(ctx)
	defer cancel()
	asked, err := j.askAgain(ctx, key, state)
	if asked == nil {
		return err
	}
	out, err := asked.Wait(ctx)
	if err == nil {
		err = outcomeError(out)
	}
	if state == journal.Withdrawn && (err == nil || time.Since(j.since) > pointersExpire) {
		return j.forgetWithdrawn(key)
	}
	return err
}

// askAgain asks the core, unless this run was asked for something else since, or for the same.
func (j *publishJournal) askAgain(ctx context.Context, key pointers.Key, was journal.State) (*p2p.Asked, error) {
	entries := j.journal.Lock(key)
	defer entries.Unlock()
	state, err := entries.State(ctx)
	if err != nil || state != was || state == journal.Published && len(j.node.notPlaced([]pointers.Key{key})) == 0 {
		return nil, err
	}
	if state == journal.Withdrawn {
		return j.node.ask(ctx, unpublishRequest(key))
	}
	return j.node.ask(ctx, publishRequest(key, env.PublishRequest{}))
}

// RepeatBatch publishes objects of one application again, and returns those that are left.
func (j *publishJournal) RepeatBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	out, err := j.node.doBatch(ctx, "publish", len(keys), func(ctx context.Context) (*p2p.Asked, error) {
		return j.askBatchAgain(ctx, keys)
	})
	if out == nil && err == nil { // nothing was left to ask for
		return nil
	}
	return leftOf("publish", keys, out, err)
}

// askBatchAgain asks the core for those objects that this run was not asked about. If there are
// none, it returns nil.
func (j *publishJournal) askBatchAgain(ctx context.Context, keys []pointers.Key) (*p2p.Asked, error) {
	entries := j.journal.Lock(keys...)
	defer entries.Unlock()
	still, err := entries.InState(ctx, journal.Published)
	if err != nil {
		return nil, err
	}
	if still = j.node.notPlaced(still); len(still) == 0 {
		return nil, nil
	}
	part, err := batch.Build(idspace.Hex, guidsOf(still), j.node.settings.roots)
	if err != nil {
		return nil, err
	}
	return j.node.ask(ctx, publishBatchRequest(still[0].App, part))
}

// ask writes down what is asked for, with one commit, and asks the core.
func (j *publishJournal) ask(ctx context.Context, n *Node, keys []pointers.Key, write journalWrite, request localRequest) (*p2p.Asked, error) {
	if j == nil || write == nil {
		return n.ask(ctx, request)
	}
	entries := j.journal.Lock(keys...)
	defer entries.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := write(entries, ctx); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDatastore, err)
	}
	return n.ask(ctx, request)
}

// do is Node.do for one object, and writes down first what is asked for.
func (j *publishJournal) do(ctx context.Context, op string, key pointers.Key, write journalWrite, request localRequest) error {
	ctx, cancel := j.node.limit(ctx)
	defer cancel()
	_, err := j.node.ended(op, key.GUID, func() (*env.Outcome, error) {
		asked, err := j.ask(ctx, j.node, []pointers.Key{key}, write, request)
		if err != nil {
			return nil, err
		}
		return asked.Wait(ctx)
	})
	return err
}

// publish writes an object down and publishes it. If that fails, and the object is not served, it
// is removed from the journal.
func (j *publishJournal) publish(ctx context.Context, key pointers.Key) error {
	err := j.do(ctx, "publish", key, (*journal.Entries).MarkPublished, publishRequest(key, env.PublishRequest{}))
	if err == nil {
		j.journal.Confirm(key)
		return nil
	}
	if failed := j.giveUp(key); failed != nil {
		return errors.Join(err, recordError(key, failed))
	}
	return err
}

// endPublish confirms the records of objects that a batch has published, and removes those of
// objects that have failed. What is left without an error is tried again, which sees to its record.
func (j *publishJournal) endPublish(keys []pointers.Key, left map[pointers.Key]error) {
	if j == nil {
		return
	}
	var published, failed []pointers.Key
	for _, key := range keys {
		switch why, isLeft := left[key]; {
		case !isLeft:
			published = append(published, key)
		case why != nil:
			failed = append(failed, key)
		}
	}
	j.journal.Confirm(published...)
	if err := j.giveUp(failed...); err != nil {
		for _, key := range failed {
			left[key] = errors.Join(left[key], recordError(key, err))
		}
	}
}

// giveUp removes the records of objects whose publish has failed, unless they are served
// nevertheless. Those stay unconfirmed: another call may still be publishing them, and fail too.
func (j *publishJournal) giveUp(keys ...pointers.Key) error {
	ctx, cancel := context.WithTimeout(context.Background(), journalTimeout)
	defer cancel()
	entries := j.journal.Lock(keys...)
	defer entries.Unlock()
	_, others := j.node.splitServed(entries.Unconfirmed())
	return entries.Only(others).Remove(ctx)
}

// unconfirmed lists those objects that are written down, but that no call has published yet.
func (j *publishJournal) unconfirmed(keys []pointers.Key) []pointers.Key {
	entries := j.journal.Lock(keys...)
	defer entries.Unlock()
	return entries.Unconfirmed()
}

// unpublish writes down that an object is withdrawn, and withdraws it. When the roots know, it
// removes the record.
func (j *publishJournal) unpublish(ctx context.Context, key pointers.Key) error {
	err := j.do(ctx, "unpublish", key, (*journal.Entries).MarkWithdrawn, unpublishRequest(key))
	if err == nil {
		j.endWithdraw([]pointers.Key{key}, nil)
	}
	return err
}

// endWithdraw removes the records of objects that were withdrawn, all but those that are left. If
// it cannot, they are withdrawn once more after the next start, which does no harm. That is needed
// if the node was cut off: then it has taken itself for the roots.
func (j *publishJournal) endWithdraw(keys []pointers.Key, left map[pointers.Key]error) {
	if j == nil || j.node.mayBeCutOff() {
		return
	}
	withdrawn := slices.DeleteFunc(slices.Clone(keys), func(key pointers.Key) bool {
		_, isLeft := left[key]
		return isLeft
	})
	if err := j.forgetWithdrawn(withdrawn...); err != nil {
		logger.Warnw("withdrawn objects cannot be forgotten", "objects", len(withdrawn), "error", err)
	}
}

// forgetWithdrawn removes the records of withdrawn objects, unless they were published again since.
func (j *publishJournal) forgetWithdrawn(keys ...pointers.Key) error {
	ctx, cancel := context.WithTimeout(context.Background(), journalTimeout)
	defer cancel()
	entries := j.journal.Lock(keys...)
	defer entries.Unlock()
	withdrawn, err := entries.InState(ctx, journal.Withdrawn)
	if err != nil {
		return err
	}
	return entries.Only(withdrawn).Remove(ctx)
}

// hasPublished reports whether an object is recorded as published. If that cannot be read, it may
// be.
func (j *publishJournal) hasPublished(ctx context.Context, key pointers.Key) bool {
	entries := j.journal.Lock(key)
	defer entries.Unlock()
	state, err := entries.State(ctx)
	return err != nil || state == journal.Published
}

// left lists the objects of the former run that are still to be published again.
func (j *publishJournal) left() iter.Seq[pointers.Key] {
	if j == nil {
		return func(func(pointers.Key) bool) {}
	}
	return j.republisher.Left()
}

// leftUnserved lists those of left that the core was not told of, because they were more than it
// may serve.
func (j *publishJournal) leftUnserved() map[pointers.Key]bool {
	if j == nil || !j.tooMany {
		return nil
	}
	keys := make(map[pointers.Key]bool)
	for key := range j.left() {
		keys[key] = true
	}
	return keys
}

func (n *Node) mayBeCutOff() (yes bool) {
	n.world.Inspect(func(core *node.Node) { yes = core.MayBeCutOff(pointersExpire) })
	return yes
}

// splitServed splits objects into those that the core serves and others.
func (n *Node) splitServed(keys []pointers.Key) (served, others []pointers.Key) {
	for some := range slices.Chunk(keys, keysAtOnce) {
		n.world.Inspect(func(core *node.Node) {
			for _, key := range some {
				if core.Publishes(key) {
					served = append(served, key)
				} else {
					others = append(others, key)
				}
			}
		})
	}
	return served, others
}

// notPlaced lists the objects that too few roots are known to have from this run of n.
func (n *Node) notPlaced(keys []pointers.Key) (left []pointers.Key) {
	n.world.Inspect(func(core *node.Node) {
		for _, key := range keys {
			if !core.Stands(key) {
				left = append(left, key)
			}
		}
	})
	return left
}

// Resume says how far a node is with publishing again what it had published before it was started,
// and with withdrawing what it had no time to withdraw.
type Resume struct {
	Done      int    `json:"done"`      // objects
	Left      int    `json:"left"`      // objects
	UnderWay  int    `json:"under_way"` // objects of those left
	Most      int    `json:"most"`      // the most objects that were under way at once
	Failures  int    `json:"failures"`  // tries that failed; each is repeated
	LastError string `json:"last_error,omitempty"`
}

func (j *publishJournal) status() (s Resume) {
	if j == nil {
		return s
	}
	p := j.republisher.Progress()
	s = Resume{Done: p.Done, Left: p.Left, UnderWay: p.UnderWay, Most: p.MaxUnderWay, Failures: p.Failures}
	if p.Last != nil {
		s.LastError = p.Last.Error()
	}
	return s
}
