package p2p

import (
	crand "crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bulk"
	"github.com/tapestry-dolr/tapestry/internal/p2p/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rejoin"
	"github.com/tapestry-dolr/tapestry/internal/p2p/stall"
	"github.com/tapestry-dolr/tapestry/internal/trace"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// New attaches a node to h and starts it, without joining an overlay. The caller must close the
// node, and then the host.
func New(h nodehost.Host, cfg Config) (*Node, error) {
	return build(h, cfg, func(n *Node) (machine, error) {
		c := n.cfg.Node
		c.Self, c.Network, c.Generation = n.self, n.cfg.Network, n.cfg.Generation
		c.Record, c.Lease, c.Forward, c.Group = n.selfRecord.Signed(), n.lease, n.Apps.forward, n.conns.group
		if cfg.Roster != nil {
			c.Barred, c.BarredPath = cfg.Roster.BarsServer, cfg.Roster.BarsPath
		}
		c.Absence = absence.Config{Saved: n.SavedNeighbors.OfLastRun(), Stale: n.SavedNeighbors.Stale(), Standing: n.Recovery.Standing}
		c.Messages.Stops = n.Apps.hasForward
		c.Messages.Sealer = n.sealer
		if c.Messages.Inbound == 0 {
			c.Messages.Inbound = n.cfg.Handlers // The core divides this capacity among the neighbors.
		}
		core, err := node.New(c)
		if err != nil {
			return nil, err
		}
		// The core has taken over the objects of the previous run. There may be millions, so release this
		// copy of the list.
		n.core, n.cfg.Node.Publish.FromLastRun = core, nil
		if cfg.Tamper != nil {
			return &tamperedMachine{core, cfg.Tamper, n.self}, nil
		}
		return core, nil
	})
}

// build creates and starts a node that runs the state machine returned by newMachine.
func build(h nodehost.Host, cfg Config, newMachine func(*Node) (machine, error)) (*Node, error) {
	n, err := prepare(h, cfg)
	if err != nil {
		return nil, fmt.Errorf("p2p: %w", err)
	}
	m, err := newMachine(n)
	if err != nil {
		return nil, fmt.Errorf("p2p: %w", err)
	}
	n.loop = newLoop(n, m, rand.New(randomSource(n.cfg.Seed)))
	n.events, err = h.Subscribe(
		new(event.EvtLocalAddressesUpdated), new(event.EvtPeerConnectednessChanged), new(event.EvtLocalReachabilityChanged),
		new(event.EvtPeerIdentificationCompleted))
	if err != nil {
		return nil, fmt.Errorf("p2p: %w", err)
	}
	n.detach = h.Attach()
	n.startRoster()
	n.traversal.Start()
	n.StreamServer.serveDialBacks()
	n.StreamServer.serveApplicants(helloProtocol(n.cfg.Network), n.serveHello)
	n.jobs.Go(n.loop.run)
	n.jobs.Go(n.watchHost)
	n.jobs.Go(n.conns.dials.run)
	n.jobs.Go(n.Recovery.Run)
	n.jobs.Go(func() { n.rival.run(n.jobs.Context(), n.raiseGeneration) })
	n.stalls.Start()
	h.SetStreamHandler(n.linkProtocol, n.streams.accept)
	n.StreamServer.start()
	n.counts.lowHighWater.Store(int64(h.LowHighWater()))
	return n, nil
}

// prepare creates a node's components, except for the state machine. It starts no goroutines.
func prepare(h nodehost.Host, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	if h.HasHandler(Protocol(cfg.Network)) {
		return nil, fmt.Errorf("the host already runs a node of network %q", cfg.Network)
	}
	key := h.Key()
	if key == nil {
		return nil, errors.New("the host has no private key")
	}
	if err := records.CheckKey(key.GetPublic()); err != nil {
		return nil, err
	}
	b := records.NewBook(records.IDOf(h.ID()), cfg.Book)
	certificates, own, err := records.NewCertificates(cfg.Admission, cfg.Network, h.ID(), verifiedCacheSize)
	if err != nil {
		return nil, err
	}
	secrets, err := records.NewSecrets(cfg.Secret, cfg.Network)
	if err != nil {
		return nil, err
	}
	gate := records.Gate{Certificates: certificates, Secrets: secrets}
	v := records.NewVerifier(cfg.Network, verifiedCacheSize, b, gate)
	n := &Node{
		cfg: cfg, host: h, key: key, self: records.IDOf(h.ID()), linkProtocol: Protocol(cfg.Network),
		clock: newClock(), jobs: job.NewGroup(), book: b, verifier: v, counts: newCounts(), Subscribers: newSubscribers(),
		saved:       records.NewStore(cfg.Store, cfg.Network, records.IDOf(h.ID())),
		closedPeers: lru.MustNew[idspace.ID, time.Time](maxClosedPeers), flushEvents: make(chan chan struct{}),
	}
	n.Apps = newApps(cfg.Handlers, n.jobs, n.clock, n.counts, n.post)
	n.Apps.roster = cfg.Roster
	n.gate = newAdmissionControl(&cfg, gate, b, n.jobs)
	n.cfg.Allow = n.gate.allow.allows
	overlay := &natOverlay{&n.parts} // The parts do not call it before they start.
	n.traversal = nat.NewTraversal(h, overlay, n.jobs, cfg.NAT)
	n.mailbox = mailbox.New[task](cfg.Mailbox, n.jobs.Done())
	n.calls = newCalls(n.mailbox, n.jobs, n.clock, cfg.Timeout)
	n.stalls = stall.NewMonitor(networkOf(h), stallOverlay{overlay}, n.jobs)
	n.rival = rival{network: cfg.Network, self: n.self, wake: job.NewSignal()}
	v.OnOwn = func(r *wire.NodeRecord) {
		if n.selfRecord.HiddenBy(r) {
			n.rival.proved(r.Generation)
		}
	}
	n.senders = newSenders(&n.cfg, n.mailbox.Frames)
	n.conns = &connector{
		cfg: &n.cfg, host: h, jobs: n.jobs, book: b, senders: n.senders, counts: n.counts,
		mayDial: n.gate.allow.allowsDial, linkProtocol: n.linkProtocol, dials: newDialQueue(&cfg, rankedAddrs(h, b), n.clock, n.jobs),
	}
	n.cfg.Node.Trace = trace.New(n.self, trace.BubbleTime)
	n.conns.dials.scheduler.Trace = n.cfg.Node.Trace
	if err := n.restore(own); err != nil {
		return nil, err
	}
	n.assemble()
	return n, nil
}

// restore loads the state saved by the previous run, signs the first record of this run, and
// sets up recovery.
func (n *Node) restore(certificate *wire.SignedRecord) (err error) {
	if n.cfg.Generation == 0 {
		if n.cfg.Generation, err = n.saved.NextGeneration(n.jobs.Context(), time.Now(), 0); err != nil {
			return err
		}
	}
	surroundings := rejoin.LoadSurroundings(n.jobs.Context(), n.saved, n.book)
	source := rejoin.NeighborSource{
		Classify:     n.classifyFormer,
		SaveOwnAddrs: func() { surroundings.SaveOwn(n.traversal.DirectAddrs(), n.IsClient()) },
	}
	if n.cfg.Store != nil {
		source.Current = n.neighborhood
	}
	n.SavedNeighbors = rejoin.LoadNeighbors(n.jobs.Context(), n.saved, n.verifier, source)
	machine := recovery.Config{
		Self: n.self, Mode: n.cfg.Mode, Saved: n.SavedNeighbors.OfLastRun(), Stale: n.SavedNeighbors.Stale(),
		Private: n.gate.isPrivate(), HasSecret: n.gate.Secrets.Required(), Founding: n.cfg.Founding,
	}
	surroundings.Restore(&machine)
	n.sealer = records.NewSealer(n.key, n.book)
	var anchor, sealKey []byte
	if !n.sealer.IsOwnKey() {
		sealKey = n.sealer.Key()
	}
	n.lease, anchor = records.NewLease()
	n.selfRecord = records.NewSelf(n.key, &wire.NodeRecord{
		Network: n.cfg.Network, Peer: []byte(n.host.ID()), Generation: n.cfg.Generation, Zone: n.cfg.Zone, Lease: anchor,
		Client: machine.Role == recovery.Client, Guests: n.cfg.Guests, Admission: certificate,
		Proofs: n.gate.Secrets.Proofs(n.host.ID()), Interim: machine.Role == recovery.Interim,
		Pass: n.cfg.Roster.Pass(), Trusts: n.cfg.Roster.TrustedPrefixes(), SealKey: sealKey, WeightOffset: n.cfg.WeightOffset,
	})
	if n.cfg.Roster != nil {
		n.cfg.Roster.UseRecords(n.book.Record)
	}
	n.record = &ownRecord{self: n.selfRecord, saved: n.saved, traversal: n.traversal, mailbox: n.mailbox, jobs: n.jobs}
	n.Recovery = rejoin.New(rejoin.Config{
		Machine: machine, Source: n.cfg.Seeds, Host: n.host, Protocol: n.linkProtocol, Hello: helloProtocol(n.cfg.Network),
		Core:   recoveryCore{&n.parts},
		Dialer: recoveryDialer{&n.parts}, Traversal: n.traversal,
		Book: n.book, IsMember: n.gate.isMember, IsRemoved: n.cfg.Roster.IsShutOut, Saved: n.SavedNeighbors, Surroundings: surroundings,
		Jobs: n.jobs, Now: n.clock.now, Random: rand.New(randomSource(n.cfg.Seed)),
	})
	n.record.recovery, n.gate.seeds = n.Recovery, n.Recovery
	_, err = n.selfRecord.SetAddrs(n.traversal.Addrs())
	return err
}

// assemble creates the parts that depend on this node's record or on recovery.
func (n *Node) assemble() {
	n.conflicts = newConflicts(n.cfg.Network, n.counts, n.Recovery)
	n.faults = &faultReporter{bans: n.senders.bans, banTime: n.cfg.Backoff, counts: n.counts, conflicts: n.conflicts, mailbox: n.mailbox}
	n.streams = &linkStreams{&n.parts}
	n.relays = &relayFinder{
		conns: n.conns, traversal: n.traversal, isMember: n.gate.isMember, do: n.Do,
		serving: make(chan struct{}, maxReverseDials), causes: lru.MustNew[peer.ID, unreachable](maxUnreachable),
	}
	reversal := &reverser{
		jobs: n.jobs, book: n.book, verifier: n.verifier, selfRecord: n.selfRecord, timeout: n.cfg.DialTimeout,
		isMember: n.gate.isMember, dial: n.conns.dialAnyPath, awaitConn: n.traversal.AwaitConn, do: n.Do,
		relay: n.relays.connect, congested: n.conns.dials.congested,
		serving: make(chan struct{}, maxReverseDials),
	}
	n.Credentials = &Credentials{
		self: n.host.ID(), selfRecord: n.selfRecord, gate: n.gate.Gate, book: n.book, verifier: n.verifier, present: n.presentCredentials,
	}
	n.StreamDialer = &StreamDialer{
		cfg: &n.cfg, host: n.host, jobs: n.jobs, counts: n.counts, book: n.book, verifier: n.verifier, gate: n.gate,
		credentials: n.Credentials, conns: n.conns, traversal: n.traversal, dial: reversal.dialOrReverse,
		bulk: bulk.NewDialer(n.key, bulkProtocol(n.cfg.Network), n.jobs),
	}
	n.StreamDialer.bulk.OnStart = n.stalls.Watch
	n.StreamServer = &StreamServer{
		cfg: &n.cfg, host: n.host, jobs: n.jobs, gate: n.gate, credentials: n.Credentials,
		handler: n.Apps.handler, publishes: n.publishes, reject: n.faults.rejectStream, delegated: n.stalls.Delegated,
		slots: make(chan struct{}, maxDirectStreams),
	}
	n.MessageStreams = newMessageStreams(messageStreamsConfig{
		cfg: &n.cfg, self: n.self, clock: n.clock, jobs: n.jobs, counts: n.counts, apps: n.Apps,
		open: n.StreamDialer.openMessageStream, accept: n.acceptPublished,
	})
	n.Apps.Handle(relayApp, Handler{Deliver: n.relays.serve})
	n.Apps.Handle(RecordApp, Handler{Deliver: n.serveRecord})
	n.Apps.Handle(reverseApp, Handler{Deliver: reversal.serve})
	n.Apps.Handle(messageStreamApp, Handler{Session: n.MessageStreams.serve})
}

// randomSource returns the state machine's source of random numbers. It is deterministic unless
// fixed is 0.
func randomSource(fixed uint64) rand.Source {
	var s [32]byte
	if fixed != 0 {
		binary.BigEndian.PutUint64(s[:], fixed)
	} else {
		crand.Read(s[:]) // never fails
	}
	return rand.NewChaCha8(s)
}
