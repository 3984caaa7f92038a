package mirror

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// The interval between two polls starts small, for content that is cached already.
	minPollInterval = 100 * time.Millisecond
	maxPollInterval = 2 * time.Second
	// pollTimeout bounds the multicast of one poll, and then its direct messages.
	pollTimeout    = 5 * time.Second
	maxDirectPolls = 64
	// A node is given up after unresponsiveTimeout without a reply, or stallTimeout without progress.
	unresponsiveTimeout = 20 * time.Second
	stallTimeout        = 10 * time.Minute
)

// A PreheatReport is the result of [Mirror.Preheat].
type PreheatReport struct {
	// Nodes has the selected nodes, sorted by ID.
	Nodes []PreheatResult `json:"nodes"`
	// Missing lists the parts of the overlay whose nodes could not be listed.
	Missing []tapestry.Missing `json:"missing"`
}

// Preheat loads an image or a model into the caches of the nodes that q selects, and returns when
// each has a final state or ctx is done. Failures of nodes are in the report, not in the error.
//
// authorization is the Authorization header for this node's pull, if any. Other nodes never get it,
// and use Config.CredentialsFile. Unless Config.Private is set, they also limit what they do; see
// docs/guides/images.md#preheating. progress, if not nil, is called after each poll.
func (m *Mirror) Preheat(ctx context.Context, q PreheatRequest, authorization string, progress func([]PreheatResult)) (PreheatReport, error) {
	if err := q.Validate(); err != nil {
		return PreheatReport{}, fmt.Errorf("%w: %w", tapestry.ErrOption, err)
	}
	if !m.group.Enter() {
		return PreheatReport{}, tapestry.ErrClosed
	}
	defer m.group.Leave()
	var local sync.WaitGroup
	defer local.Wait()
	ctx, cancel := job.WithCancelOf(ctx, m.group.Context())
	defer cancel()

	p, missing, err := m.newPreheatPoller(ctx, q)
	if err != nil {
		return PreheatReport{}, err
	}
	self, own := m.cfg.Node.ID(), m.newPreheatJob(q, authorization)
	if p.byID[self] != nil {
		local.Go(func() { own.run(ctx, "; check the name, and your credentials for it") })
	}
	for delays := (job.Backoff{Min: minPollInterval, Max: maxPollInterval}); ; {
		p.poll(ctx)
		if r := own.result(); ctx.Err() == nil {
			p.update(r)
		}
		results := p.results()
		if progress != nil {
			progress(results)
		}
		pending := slices.ContainsFunc(results, func(r PreheatResult) bool { return !r.State.Final() })
		if !pending || !job.Sleep(ctx, delays.Next()) {
			return PreheatReport{results, missing}, nil
		}
	}
}

// preheatPoller tracks a job on all selected nodes.
type preheatPoller struct {
	node    *tapestry.Node
	message []byte
	direct  []byte // message without the zone, for the nodes that have been selected already
	nodes   []*polledNode
	byID    map[tapestry.ID]*polledNode
}

type polledNode struct {
	PreheatResult
	replied, advanced time.Time
}

// newPreheatPoller lists the nodes that q selects.
func (m *Mirror) newPreheatPoller(ctx context.Context, q PreheatRequest) (p *preheatPoller, missing []tapestry.Missing, err error) {
	p = &preheatPoller{node: m.cfg.Node, byID: map[tapestry.ID]*polledNode{}}
	msg := preheatMessage{rand.Text(), q}
	p.message, _ = json.Marshal(msg) // Its types cannot fail.
	msg.Zone = ""
	p.direct, _ = json.Marshal(msg)
	if len(p.message) > maxPreheatMessage {
		return nil, nil, fmt.Errorf("%w: the request is longer than %d bytes", tapestry.ErrOption, maxPreheatMessage)
	}
	list := tapestry.NodeList{
		Nodes:   []tapestry.NodeInfo{{ID: p.node.ID(), Attributes: map[string]string{"zone": m.cfg.Zone}}},
		Missing: []tapestry.Missing{},
	}
	if q.Everywhere || q.Zone != "" {
		ctx, cancel := context.WithTimeout(ctx, tapestry.DefaultTimeout)
		defer cancel()
		if list, err = p.node.Nodes(ctx, tapestry.Prefix{}); err != nil {
			return nil, nil, err
		}
	}
	for _, n := range list.Nodes {
		if zone := n.Attributes["zone"]; inZone(zone, q.Zone) && p.byID[n.ID] == nil {
			first := PreheatResult{Node: n.ID, Host: n.Attributes["host"], Zone: zone, State: PreheatWaiting}
			p.byID[n.ID] = &polledNode{first, time.Now(), time.Now()}
			p.nodes = append(p.nodes, p.byID[n.ID])
		}
	}
	return p, list.Missing, nil
}

func (p *preheatPoller) results() []PreheatResult {
	results := make([]PreheatResult, len(p.nodes))
	for i, n := range p.nodes {
		results[i] = n.PreheatResult
	}
	return results
}

// pending returns the other nodes that have no final state.
func (p *preheatPoller) pending() []*polledNode {
	return slices.DeleteFunc(slices.Clone(p.nodes), func(n *polledNode) bool { return n.State.Final() || n.Node == p.node.ID() })
}

// poll multicasts the request. It then sends it directly to the nodes without a reply, which tells
// a lost message from a missing handler.
func (p *preheatPoller) poll(ctx context.Context) {
	if len(p.pending()) == 0 {
		return
	}
	replied := map[tapestry.ID]bool{}
	for _, r := range p.gather(ctx) {
		replied[r.Node] = true
		if r.Node != p.node.ID() {
			p.update(r)
		}
	}
	directCtx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	var direct errgroup.Group
	direct.SetLimit(maxDirectPolls)
	for _, n := range p.pending() {
		if replied[n.Node] {
			continue
		}
		direct.Go(func() error {
			r, err := p.query(directCtx, n.Node)
			if err == nil {
				p.update(r) // changes only n
			} else if ctx.Err() == nil && time.Since(n.replied) > unresponsiveTimeout {
				n.State, n.Reason = PreheatUnresponsive, truncate(err.Error(), maxReason)
			}
			return nil
		})
	}
	_ = direct.Wait() // always nil
}

// gather returns the replies to one multicast. The caller handles the nodes that are not among
// them.
func (p *preheatPoller) gather(ctx context.Context) []PreheatResult {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	gathered, _ := p.node.Gather(ctx, tapestry.Prefix{}, preheatApp, p.message)
	results, _ := decodeResults(gathered.Answer)
	return results
}

// query sends the request to one node.
func (p *preheatPoller) query(ctx context.Context, id tapestry.ID) (r PreheatResult, err error) {
	d, err := p.node.RouteToNode(ctx, id, preheatApp, p.direct, tapestry.Exactly)
	if errors.Is(err, tapestry.ErrNoHandler) {
		return p.classify(ctx, id)
	}
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(d.Reply, &r); err != nil {
		return r, fmt.Errorf("malformed reply: %w", err)
	}
	r.Node = id
	return r, nil
}

// classify determines whether a node without a preheat handler may have a mirror. Such a node
// handles App, and rejects the empty message.
func (p *preheatPoller) classify(ctx context.Context, id tapestry.ID) (PreheatResult, error) {
	_, err := p.node.RouteToNode(ctx, id, App, nil, tapestry.Exactly)
	switch {
	case errors.Is(err, tapestry.ErrNoHandler):
		return PreheatResult{Node: id, State: PreheatNoMirror}, nil
	case err == nil, errors.As(err, new(tapestry.HandlerError)):
		return PreheatResult{Node: id, State: PreheatUnsupported, Reason: "the node handles claims, but not preheating"}, nil
	}
	return PreheatResult{}, err
}

// update records a node's reply, which is not trusted.
func (p *preheatPoller) update(r PreheatResult) {
	n := p.byID[r.Node]
	if n == nil || n.State.Final() {
		return
	}
	const maxPlausibleBytes = 1 << 48
	n.TotalBytes = min(max(0, r.TotalBytes), maxPlausibleBytes)
	r.Bytes = min(max(0, r.Bytes), n.TotalBytes)
	n.replied = time.Now()
	if r.State != n.State || r.Bytes != n.Bytes {
		n.advanced = n.replied
	}
	n.State, n.Bytes, n.Reason = PreheatState(truncate(string(r.State), maxReason)), r.Bytes, truncate(r.Reason, maxReason)
	if n.replied.Sub(n.advanced) > stallTimeout {
		n.State, n.Reason = PreheatFailed, fmt.Sprintf("%s without progress for %v", n.State, stallTimeout)
	}
}
