package rejoin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// maxReasons is the number of seeds that an error or a condition lists.
const maxReasons = 3

// errUDP is a hint for joins in which no seed responded.
var errUDP = errors.New("all seeds are named by UDP addresses alone: where UDP is blocked, and through tunnels with a small MTU, " +
	"name a TCP address of a seed (/tcp/ instead of /udp/)")

// wrap returns err followed by its cause, or nil if there is none.
func wrap(err, cause error) error {
	if cause == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// explainEnd returns the error of a request whose context has ended with err.
func (d *Driver) explainEnd(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.explain(recovery.TimedOut).err
}

// explain returns a failure with its likely causes. The caller must hold d.mu.
func (d *Driver) explain(cause recovery.Cause) result {
	contacts := d.machine.Reports(d.cfg.Now())
	seeds := identifiedSeeds(contacts)
	lacksSeeds := len(seeds) == 0 && d.hasSeeds() && !d.machine.IsListing()
	causes := d.causes(contacts, seeds)
	var err error
	switch {
	case cause == recovery.Refused && !lacksSeeds:
		return result{out: cmp.Or(d.refusal, &env.Outcome{Status: env.NoRoute, Error: oneLine(causes)})}
	case cause == recovery.NotAdmitted:
		err = bootstrap.ErrNotAdmitted
	case cause != recovery.TimedOut:
		err = bootstrap.ErrNoSeeds
	case slices.ContainsFunc(contacts, func(r recovery.Report) bool { return r.Rejects }):
		err = wrap(bootstrap.ErrNotAdmitted, context.DeadlineExceeded)
	case lacksSeeds:
		err = wrap(bootstrap.ErrNoSeeds, context.DeadlineExceeded)
	default:
		err = context.DeadlineExceeded
	}
	if len(causes) == 0 && cause == recovery.NoSeeds {
		causes = []error{d.whyNoSeeds()}
	}
	for i, cause := range causes {
		if i == 0 {
			err = wrap(err, cause)
		} else {
			err = fmt.Errorf("%w; %w", err, cause)
		}
	}
	return result{err: err}
}

func identifiedSeeds(contacts []recovery.Report) []recovery.Report {
	return slices.DeleteFunc(slices.Clone(contacts), func(r recovery.Report) bool { return !r.IsSeed || r.Anonymous })
}

// explainSolitude returns why the node has no neighbor. ended is the error of the caller's context,
// if that has ended. The caller must hold d.mu.
func (d *Driver) explainSolitude(ended error) error {
	contacts := d.machine.Reports(d.cfg.Now())
	causes := d.causes(contacts, identifiedSeeds(contacts))
	err := errors.New(oneLine(causes))
	switch {
	case slices.ContainsFunc(contacts, func(r recovery.Report) bool { return r.Rejects }):
		err = wrap(bootstrap.ErrNotAdmitted, err)
	case len(contacts) == 0 && ended == nil:
		err = wrap(bootstrap.ErrNoSeeds, cmp.Or(d.lookupErr, errors.New("no connected peer runs this overlay")))
	}
	if ended != nil {
		return wrap(ended, err)
	}
	return err
}

func oneLine(causes []error) string {
	return strings.ReplaceAll(errors.Join(errors.New("no contact responds"), errors.Join(causes...)).Error(), "\n", "; ")
}

func (d *Driver) whyNoSeeds() error {
	if d.cfg.Machine.Mode == recovery.AlwaysClient {
		return errors.New("a client cannot found an overlay")
	}
	return errors.New("the sources list no node")
}

// causes returns the errors of the contacts and of the source, and a hint if UDP may be blocked.
func (d *Driver) causes(contacts, seeds []recovery.Report) (all []error) {
	failed := slices.DeleteFunc(slices.Clone(contacts), func(r recovery.Report) bool { return r.Reason == "" })
	slices.SortStableFunc(failed, func(a, b recovery.Report) int { return cmp.Compare(relevance(b), relevance(a)) })
	for _, r := range failed[:min(len(failed), maxReasons)] {
		who := nameOfSeed(r)
		if p, known := d.cfg.Book.Peer(r.ID); known {
			who = p.String()
		}
		kind := "seed"
		if !r.IsSeed {
			kind = "former neighbor"
		}
		all = append(all, fmt.Errorf("%s %s: %s", kind, who, r.Reason))
	}
	for _, r := range contacts {
		if r.IsSeed && len(failed) == 0 && len(all) < maxReasons {
			all = append(all, fmt.Errorf("no answer from %s", nameOfSeed(r)))
		}
	}
	if d.machine.IsUnlisted() && len(all) == 0 {
		all = append(all, errors.New("waiting for a member of the locked overlay to connect, and to admit this host"))
	}
	if d.lookupErr != nil {
		all = append(all, d.lookupErr)
	}
	if len(seeds) > 0 && !slices.ContainsFunc(seeds, rulesOutUDP) {
		all = append(all, errUDP)
	}
	return all
}

// relevance orders the contacts for an error that lists only some.
func relevance(r recovery.Report) int {
	switch {
	case r.Status == recovery.Unusable:
		return 3
	case r.IsSeed && r.Status == recovery.Silent:
		return 2
	case r.IsSeed:
		return 1
	}
	return 0
}

// rulesOutUDP reports whether blocked UDP cannot be why a seed has failed.
func rulesOutUDP(seed recovery.Report) bool {
	responded := seed.Status == recovery.Up || seed.Status == recovery.Unusable
	other := slices.ContainsFunc(transportsOf(seed.Listed...), func(a multiaddr.Multiaddr) bool { return !isUDP(a) })
	return responded || other || len(seed.Listed) == 0
}

// nameOfSeed returns a seed's first address as the user would write it.
func nameOfSeed(r recovery.Report) string {
	if len(r.Listed) == 0 {
		return r.ID.String()
	}
	return r.Listed[0].Name
}

var (
	cutOffCondition = health.Condition{
		Kind: "cut_off", Severity: health.Error,
		Text: "cut off from the overlay: this node has lost its routers, and continues with the clients that it can reach",
		Fix:  "check the uplink and the public nodes; this node rejoins by itself. If they are gone permanently, give it a new seed or run it with --mode member",
	}
	aloneCondition = health.Condition{
		Kind: "alone", Severity: health.Warning,
		Text: "this node runs alone: it has reached none of its former neighbors since it started",
		Fix:  "start the other nodes; if they have new addresses, give this node one of them as a seed",
	}
)

// A fullMember is the member that has last refused this client for lack of capacity.
type fullMember struct {
	id idspace.ID
	at mono.Time // 0 if none has
}

// fullTTL is how long such a refusal explains why a client has no router.
const fullTTL = 5 * time.Minute

func (f fullMember) condition() health.Condition {
	return health.Condition{
		Kind: "routers_full", Subject: f.id.String(), Severity: health.Error,
		Text: fmt.Sprintf("this client has no router: member %s has reached its limit on clients", f.id.Short()),
		Fix:  "add members that clients can dial, or raise --max-links (WithMaxLinks) on those that exist",
	}
}

// LostLastNeighbor reports whether the neighbor that disappeared last has failed. A node without
// neighbors is then isolated, and not just the last one to remain.
func (d *Driver) LostLastNeighbor() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.peers.lastLost
}

// OverlayConditions reports whether a node that has joined is outside its overlay.
func (d *Driver) OverlayConditions() []health.Condition {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch alone := len(d.peers.neighbors) == 0; {
	case d.machine.IsCutOff() && !alone:
		return []health.Condition{cutOffCondition}
	case alone && d.full.at != 0 && d.cfg.Now().Sub(d.full.at) < fullTTL:
		return []health.Condition{d.full.condition()}
	case d.cfg.Saved.Restored() && !d.peers.met && alone:
		return []health.Condition{aloneCondition}
	}
	return nil
}

// SeedConditions lists the problems with this node's seeds. A seed that has been reinstalled or
// replaced may be running an overlay of its own, which is invisible otherwise.
func (d *Driver) SeedConditions() (all []health.Condition) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var missing []string
	summary := "this node has joined without any of its seeds, so it may be in a separate overlay: "
	for _, r := range d.machine.Reports(d.cfg.Now()) {
		problem := r.Problem
		if p, _ := d.cfg.Book.Peer(r.ID); r.Successor != "" {
			problem = fmt.Sprintf("it is %v, not %v; if it has a new key, update or omit the peer ID in the seed's address", peer.ID(r.Successor), p)
		}
		switch {
		case problem != "":
			all = append(all, health.Condition{
				Kind: "seed_refused", Subject: r.ID.String(), Severity: health.Error, Fix: "correct the seed, or its secret or network",
				Text: fmt.Sprintf("this node cannot join the seed at %s, which may run a separate overlay: %s", nameOfSeed(r), problem),
			})
		case r.Missing:
			summary = "a seed has disappeared; if it has moved, update the seeds, or it may run a separate overlay: "
			fallthrough
		case r.Unreached:
			why := "no answer"
			if r.Status == recovery.Up && !r.Missing {
				why = "it responds, but has not joined"
			}
			missing = append(missing, fmt.Sprintf("seed %s: %s", nameOfSeed(r), why))
		}
	}
	if len(all) > 0 || len(missing) == 0 {
		slices.SortFunc(all, func(a, b health.Condition) int { return cmp.Compare(a.Text, b.Text) })
		return all[:min(len(all), maxReasons)]
	}
	if d.lookupErr != nil {
		missing = append(strings.Split(d.lookupErr.Error(), "\n"), missing...)
	}
	return []health.Condition{{
		Kind: "seed_missing", Severity: health.Warning, Fix: "start that host, or give this node another seed",
		Text: summary + strings.Join(missing[:min(len(missing), maxReasons)], "; "),
	}}
}
