package tapestry

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// DefaultReplicas is how many replicas LocateObject yields at most, unless Limit or All is given.
const DefaultReplicas = 4

// Replica is one server of an object, as this node sees it.
type Replica struct {
	ID ID // the server's node ID
	// Peer is the server's host, or the guest for whom the server publishes (WithGuests). Its
	// addresses are those that it has signed.
	Peer     peer.AddrInfo
	RTT      time.Duration // round trip between this node and the server
	Measured bool          // RTT was measured just now or on an open link; otherwise it is an estimate
	Zone     string        // the server's own label (WithZone)
	// Expires is when others stop naming this server, unless it shows a sign of life before. It is
	// zero if that is not known.
	Expires time.Time
}

// LocateOption changes one call of LocateObject or OpenStream.
type LocateOption func(*search) error

// search holds the values of the LocateOptions of a search.
type search struct {
	first   bool
	all     bool
	fresh   bool
	zone    string
	local   bool
	home    string // this node's own zone
	limit   int
	without []ID
}

// First ends the search with the first answer. That is the fastest, and what it finds is near. But
// no other answer is waited for, and no replica is measured.
func First() LocateOption {
	return func(s *search) error {
		s.first = true
		return nil
	}
}

// Limit ends the search with at most this many replicas, from 1 to 16. The default is
// DefaultReplicas.
func Limit(replicas int) LocateOption {
	return func(s *search) error {
		if replicas < 1 || replicas > wire.MaxFound {
			return fmt.Errorf("Limit(%d): want 1 to %d", replicas, wire.MaxFound)
		}
		s.limit = replicas
		return nil
	}
}

// All yields every replica that the asked nodes name, as soon as they name it. Replicas are not
// measured to sort them: those in one answer come in the order in which they can be reached, by
// estimate, and answers from nearby nodes arrive first. The search waits for all roots, but the
// caller may stop when it has enough.
func All() LocateOption {
	return func(s *search) error {
		s.all, s.limit = true, math.MaxInt
		return nil
	}
}

// Fresh asks the object's roots themselves, and so many of them that at least one knows of each
// withdrawal. So the search does not find a server whose UnpublishObject returned before it began.
// It takes longer. If too few roots can be asked, it finds nothing and the error is ErrUnknown.
func Fresh() LocateOption {
	return func(s *search) error {
		s.fresh = true
		return nil
	}
}

// Prefer yields servers first whose zone (WithZone) begins like label: the more parts they share
// with it, the earlier they come. Among equals the nearest comes first. An empty label means this
// node's own zone.
func Prefer(label string) LocateOption { return inZone(label, false) }

// LocalOnly yields only servers in the zone label or in a part of it: for "eu/frankfurt" also those
// in "eu/frankfurt/rack7". If there are none, the error is ErrNotFound. An empty label means this
// node's own zone.
func LocalOnly(label string) LocateOption { return inZone(label, true) }

func inZone(label string, local bool) LocateOption {
	return func(s *search) error {
		if label == "" {
			label = s.home
		}
		switch {
		case label == "":
			return errors.New("zone: none is named, and this node has none")
		case len(label) > wire.MaxZone || !utf8.ValidString(label):
			return fmt.Errorf("zone: %d bytes, at most %d of text allowed", len(label), wire.MaxZone)
		}
		s.zone, s.local = label, local
		return nil
	}
}

// Without leaves out servers, for example one that has just failed. If the roots know no others,
// the error is ErrNotFound.
func Without(servers ...ID) LocateOption {
	return func(s *search) error {
		s.without = append(s.without, servers...)
		return nil
	}
}

// LocateObject finds the servers of the object g of app and yields them, nearest first. The search
// begins when the result is ranged over:
//
//	for replica, err := range node.LocateObject(ctx, guid, "files") { … }
//
// If the search fails or finds nothing, it yields one error. ErrNotFound means that the roots agree
// that nobody serves it. The error is also a *SilentError if a server has stopped answering.
// ErrUnknown means that the roots could not be asked, or a server that publishes for others.
func (n *Node) LocateObject(ctx context.Context, g GUID, app AppID, opts ...LocateOption) iter.Seq2[Replica, error] {
	return func(yield func(Replica, error) bool) {
		ctx, cancel := n.limit(ctx) // for all searches together
		defer cancel()
		f := finder{node: n, object: g, app: app, yield: yield}
		err := n.search(ctx, g, app, opts, f.offer(ctx))
		for err == nil && !f.offered { // other servers may have it
			err = n.search(ctx, g, app, slices.Concat(opts, []LocateOption{Without(f.vain...)}), f.offer(ctx))
		}
		if f.silent != nil && errors.Is(err, ErrNotFound) && !errors.As(err, new(*SilentError)) {
			err = &OpError{Op: "locate", ID: g, Err: fmt.Errorf("%w: %w", ErrUnknown, f.silent)}
		}
		if err != nil {
			yield(Replica{}, err)
		}
	}
}

// finder yields who has an object: its servers, or those for whom they publish it.
type finder struct {
	node    *Node
	object  GUID
	app     AppID
	yield   func(Replica, error) bool
	offered bool  // it has yielded somebody
	vain    []ID  // servers that have named nobody: those for whom they publish it have gone
	silent  error // of a server that could not be asked for whom it publishes
}

// whoPatience is how long a node that publishes for others may take to say who has an object.
const whoPatience = 2 * time.Second

// offer returns a function that yields who has the object, by what some servers say. That returns
// false when the caller has enough. The servers are asked at the same time: several may be silent.
func (f *finder) offer(ctx context.Context) func(some []env.Replica) bool {
	return func(some []env.Replica) bool {
		within, cancel := context.WithTimeout(ctx, whoPatience)
		defer cancel()
		var asked []func() ([]Replica, error)
		for _, r := range some {
			asked = append(asked, f.ask(within, r))
		}
		for i, r := range some {
			who, err := asked[i]()
			if err != nil {
				f.silent = err
			}
			if len(who) == 0 {
				f.vain = append(f.vain, r.Server)
			}
			for _, at := range who {
				f.offered = true
				if !f.yield(at, nil) {
					return false
				}
			}
		}
		return true
	}
}

// ask asks a server who has the object, and returns a function that waits for the answer.
func (f *finder) ask(ctx context.Context, r env.Replica) func() ([]Replica, error) {
	if !r.Guests { // it speaks for itself
		return func() ([]Replica, error) { return f.node.behind(ctx, r, f.object, f.app) }
	}
	var who []Replica
	var err error
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		who, err = f.node.behind(ctx, r, f.object, f.app)
	}()
	return func() ([]Replica, error) {
		<-answered
		return who, err
	}
}

// locate returns at least one replica, or an error.
func (n *Node) locate(ctx context.Context, g GUID, app AppID, opts []LocateOption) (found []env.Replica, err error) {
	err = n.search(ctx, g, app, opts, func(some []env.Replica) bool {
		found = append(found, some...)
		return true
	})
	return found, err
}

// search calls tell with the replicas that it finds, each once. It finds at least one or returns an
// error. It stops when tell returns false.
func (n *Node) search(ctx context.Context, g GUID, app AppID, opts []LocateOption, tell func([]env.Replica) bool) error {
	if err := checkApp("locate", pointers.Key{GUID: g, App: string(app)}); err != nil {
		return err
	}
	s := search{limit: DefaultReplicas, home: n.settings.zone}
	for _, o := range opts {
		if err := o(&s); err != nil {
			return &OpError{Op: "locate", ID: g, Err: fmt.Errorf("%w: %w", ErrOption, err)}
		}
	}
	var told []ID
	more := true
	some := func(found []env.Replica) bool {
		found = slices.DeleteFunc(found, func(r env.Replica) bool { return slices.Contains(told, r.Server) })
		found = found[:min(len(found), s.limit-len(told))]
		for _, r := range found {
			told = append(told, r.Server)
		}
		more = more && tell(found) && len(told) < s.limit
		return more
	}
	out, err := n.follow(ctx, "locate", g, func(c env.Call, until mono.Time) env.Local {
		return s.request(c, until, g, app)
	}, some)
	if err == nil && more {
		some(out.Replicas)
	}
	return err
}

// request returns the request to the core for this search.
func (s *search) request(c env.Call, until mono.Time, g GUID, app AppID) env.Local {
	return &env.LocateRequest{
		Call: c, GUID: g, App: string(app), Limit: min(s.limit, wire.MaxFound), First: s.first, All: s.all, Fresh: s.fresh,
		Zone: s.zone, Local: s.local, Without: s.without, Deadline: until,
	}
}

// replicaOf converts r for the caller. If the server's record cannot be read, the caller gets the
// error: the record's signature is valid, so the server itself has made the mistake.
func replicaOf(r env.Replica) (Replica, error) {
	at := Replica{ID: r.Server, RTT: r.RTT, Measured: r.Measured}
	if r.Left > 0 {
		at.Expires = time.Now().Add(r.Left)
	}
	if r.Record == nil { // this node itself
		return at, nil
	}
	rec, err := r.Record.Node()
	if err == nil {
		at.Zone = rec.Zone
		at.Peer, err = addrInfo(rec)
	}
	if err != nil {
		return at, &OpError{Op: "locate", ID: r.Server, Err: err}
	}
	return at, nil
}
