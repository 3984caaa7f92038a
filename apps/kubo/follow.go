package kubo

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/socket"
)

const (
	pollInterval = 5 * time.Second // how often Kubo's identity and addresses are polled
	rpcTimeout   = 15 * time.Second
	// signatureTTL is how long the provider record that Kubo signs is valid. It is renewed after half
	// that time, because clocks may differ by minutes.
	signatureTTL = 20 * time.Minute
	// When Kubo has been unresponsive for hideAfter, lookups stop returning it. After withdrawAfter
	// its content is withdrawn; a restart takes less time than that.
	hideAfter     = 20 * time.Second
	withdrawAfter = 2 * time.Minute
	// listInterval is the minimum time between listings of Kubo's content. If listings are slow, the
	// follower waits listDutyFactor times their duration, which bounds the load on Kubo.
	listInterval   = 10 * time.Second
	listDutyFactor = 20
	// Objects that the overlay rejected are retried with exponential backoff from minRetryDelay to
	// maxRetryDelay.
	minRetryDelay = time.Minute
	maxRetryDelay = 10 * time.Minute
)

// Follower publishes a Kubo node's content and keeps it up to date.
type Follower struct {
	Node     *tapestry.Node // must have been created with WithDelegations
	API      *API
	Strategy string
	Log      *slog.Logger

	mu      sync.Mutex
	state   State
	syncErr error // of the latest attempt to publish Kubo's content
}

// State is a Follower's view of its Kubo node.
type State struct {
	Peer    string // peer ID; empty until Kubo has responded
	Trouble string // the current error; empty while Kubo responds

	isRunning bool // Trouble is about a response, not about its absence
}

// State returns the current state.
func (f *Follower) State() State {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

// Conditions reports whether Kubo responds, and whether its content is published.
func (f *Follower) Conditions() []tapestry.Condition {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.state.Trouble != "":
		c := health.Condition{Kind: "ipfs_down", Severity: health.Error, Text: "the IPFS node does not answer: " + f.state.Trouble, Fix: "ipfs daemon"}
		if f.state.isRunning {
			c.Fix = "correct the IPFS node's configuration, or the settings ipfs and ipfs_auth_file"
		}
		return []health.Condition{c}
	case f.syncErr != nil:
		return []health.Condition{{
			Kind: "ipfs_unpublished", Severity: health.Warning, Text: "some of the IPFS node's content may not be published: " + f.syncErr.Error(),
			Fix: "check the IPFS node and the overlay's capacity; the daemon keeps retrying",
		}}
	}
	return nil
}

// setState replaces the state and returns the previous one.
func (f *Follower) setState(s State) (before State) {
	f.mu.Lock()
	defer f.mu.Unlock()
	before, f.state = f.state, s
	return before
}

// Run follows Kubo until ctx is done, across restarts and address changes.
func (f *Follower) Run(ctx context.Context) {
	if f.Node.WaitReady(ctx) != nil {
		return
	}
	withdrawals := make(map[peer.ID]*job.Group) // of the Kubo nodes that were lost
	defer func() {
		for _, w := range withdrawals { // unordered: all are stopped
			w.Stop()
		}
	}()
	for ctx.Err() == nil {
		if at, id, err := f.connect(ctx); err != nil {
			f.reportError(ctx, err)
		} else {
			if w := withdrawals[id.ID]; w != nil {
				w.Stop() // Withdrawing millions of objects takes minutes. Keep those that are left.
			}
			f.follow(ctx, at, id)
			if ctx.Err() == nil {
				withdrawals[id.ID] = startWithdrawal(at)
			}
		}
		job.Sleep(ctx, pollInterval)
	}
}

// startWithdrawal hides a lost Kubo, and withdraws its content in the background.
func startWithdrawal(at *tapestry.Delegation) *job.Group {
	at.Hide()
	group := job.NewGroup()
	group.Go(func() {
		backoff := job.Backoff{Min: pollInterval, Max: maxRetryDelay}
		for at.Publish(group.Context(), nil) != nil && job.Sleep(group.Context(), backoff.Next()) {
		}
	})
	return group
}

// connect fetches Kubo's identity and sets up a signed delegation for it.
func (f *Follower) connect(ctx context.Context) (*tapestry.Delegation, identity, error) {
	id, err := f.identity(ctx)
	if err != nil {
		return nil, id, err
	}
	at, err := f.Node.Delegate(id.key)
	if err == nil {
		err = f.renew(ctx, at, id)
	}
	return at, id, err
}

func (f *Follower) identity(ctx context.Context) (identity, error) {
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	id, err := f.API.identity(ctx)
	if err == nil && len(id.Addrs) == 0 {
		err = errors.New("the IPFS node has no addresses: is it running with --offline?")
	}
	return id, err
}

// renew has Kubo sign a provider record with its current addresses.
func (f *Follower) renew(ctx context.Context, at *tapestry.Delegation, id identity) error {
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	payload, err := at.Payload(id.Addrs, signatureTTL)
	if err != nil {
		return err
	}
	signature, err := f.API.sign(ctx, payload)
	if err != nil {
		return err
	}
	return at.Renew(tapestry.SignedProvider{Payload: payload, Signature: signature})
}

// follow publishes for one Kubo node until it has been unresponsive for withdrawAfter or its peer
// ID changes.
func (f *Follower) follow(ctx context.Context, at *tapestry.Delegation, id identity) {
	f.setState(State{Peer: id.ID.String()})
	f.Log.Info("publishing the content of the IPFS node", "peer", id.ID, "version", id.version, "addresses", id.Addrs)
	group := job.NewGroup()
	defer group.Stop()
	defer context.AfterFunc(ctx, func() { group.Cancel() })()
	returned := job.NewSignal()
	kubo := id.ID
	group.Go(func() { f.publishLoop(group.Context(), at, kubo, returned) })
	signed, lastSeen, hidden := time.Now(), time.Now(), false
	for job.Sleep(ctx, pollInterval) {
		now, err := f.identity(ctx)
		if err == nil && now.ID != id.ID {
			return
		}
		if moved := !slices.EqualFunc(now.Addrs, id.Addrs, multiaddr.Multiaddr.Equal); err == nil && (hidden || moved || needsRenewal(signed)) {
			err = f.renew(ctx, at, now)
			if err == nil {
				if hidden {
					returned.Notify()
				}
				signed, id, hidden = time.Now(), now, false
			}
		}
		switch {
		case err == nil:
			lastSeen = time.Now()
			if before := f.setState(State{Peer: id.ID.String()}); before.Trouble != "" {
				f.Log.Info("the IPFS node is responding again", "peer", id.ID)
			}
			continue
		case time.Since(lastSeen) > withdrawAfter:
			f.Log.Warn("the IPFS node is down: withdrawing its content", "peer", id.ID)
			return
		case !hidden && (socket.IsError(err, syscall.ECONNREFUSED) || time.Since(lastSeen) >= hideAfter):
			at.Hide()
			hidden = true
		}
		f.reportError(ctx, err)
	}
}

// publishLoop lists Kubo's content and publishes it: periodically, and immediately when Kubo has
// returned from an outage.
func (f *Follower) publishLoop(ctx context.Context, at *tapestry.Delegation, kubo peer.ID, returned job.Signal) {
	listRetry := job.Backoff{Min: listInterval, Max: minRetryDelay}
	publishRetry := job.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	previous, logged := listTimeout, -1
	for {
		l := listing{api: f.API, strategy: f.Strategy, peer: kubo}
		objects, err := at.Sync(ctx, l.objects(ctx))
		// A single slow listing does not count, because Kubo may have been paused during it.
		wait := max(listInterval, listDutyFactor*min(l.took, previous))
		previous = l.took
		if ctx.Err() != nil {
			return
		}
		f.mu.Lock()
		f.syncErr = cmp.Or(l.err, err)
		f.mu.Unlock()
		switch {
		case l.err != nil:
			f.Log.Warn("cannot list the IPFS node's content: keeping what is published", "condition", "ipfs_unpublished", "error", l.err)
			wait = max(wait, listRetry.Next())
		case err != nil:
			listRetry.Reset()
			wait, logged = max(wait, publishRetry.Next()), -1
			missing, of := at.Missing()
			f.Log.Warn("could not publish some of the IPFS node's content", "condition", "ipfs_unpublished", "missing", missing, "of", of, "again", wait, "error", err)
		default:
			listRetry.Reset()
			publishRetry.Reset()
			if objects != logged {
				logged = objects
				f.Log.Info("the content of the IPFS node is published", "objects", objects)
			}
		}
		select {
		case <-time.After(wait):
		case <-returned:
		case <-ctx.Done():
			return
		}
	}
}

// reportError records err in the state and logs it, unless it repeats the previous error.
func (f *Follower) reportError(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	_, isNetworkError := errors.AsType[net.Error](err)
	_, lacksAddress := errors.AsType[*fs.PathError](err) // Kubo's repository has none while it is down.
	now := State{Peer: f.State().Peer, Trouble: err.Error(), isRunning: !isNetworkError && !lacksAddress}
	if before := f.setState(now); before != now {
		f.Log.Warn("the IPFS node is not responding", "condition", "ipfs_down", "at", f.API.redacted(), "error", err)
	}
}

// needsRenewal reports whether a record signed at the given time must be signed again. It uses the
// wall clock, as the nodes that verify the record do, so that clock changes and system suspend
// count.
func needsRenewal(signed time.Time) bool {
	age := time.Now().Round(0).Sub(signed.Round(0))
	return age < 0 || age > signatureTTL/2
}
