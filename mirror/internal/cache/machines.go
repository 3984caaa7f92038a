package cache

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

const (
	// locateTime is how long a search for machines with a file may take.
	locateTime = 500 * time.Millisecond
	// patience is how long a machine waits for others that receive the file, before it asks the
	// origin itself.
	patience = 10 * time.Second
	// retryPause is the time between two rounds.
	retryPause = 100 * time.Millisecond
	// maxNamed is how many machines count that one answer names.
	maxNamed = 8
	// askTime is how long another machine may take to begin its answer.
	askTime = 3 * time.Second
)

// search finds the sources of one file.
type search struct {
	*Cache
	blob      Blob
	digest    Digest
	originErr error // why the origin has failed in mid-transfer
	download  *blobs.Download
	claimed   bool   // this machine is the one that asks the origin
	end       func() // ends the repetition of the claim
	size      int64  // of the file, as the last machine says
	arrived   map[int]*part

	mu      sync.Mutex
	known   []peer.AddrInfo
	failed  []tapestry.ID // machines that are not asked again
	senders []peer.ID     // those that have sent some of the file
}

// next returns the next source: the nearest machine that has the file or receives it, or else the
// origin.
func (s *search) next(ctx context.Context) (near *feeder, from source, err error) {
	for until := time.Now().Add(patience); !s.claimed && ctx.Err() == nil; {
		if near, err = s.machine(ctx); err == nil {
			return near, from, nil
		}
		wait := errors.Is(err, errBusy)
		if s.blob.Origin == nil || s.originErr != nil || s.private(s.digest) {
			wait = errors.Is(err, errNotNow) && s.blob.Origin == nil || wait
		} else if !wait {
			wait = !s.claim(ctx)
		}
		if !wait || time.Now().After(until) {
			break
		}
		job.Sleep(ctx, retryPause)
	}
	s.feeding.asksOrigin(s.digest)
	if err = s.originErr; err == nil {
		from.ReadCloser, from.size, err = s.openOrigin(ctx, s.blob, span{from: s.download.Have()})
	}
	if errors.Is(err, ErrUnavailable) { // somebody may have the file by now
		if near, failed := s.machine(ctx); failed == nil {
			return near, from, nil
		}
	}
	return nil, from, err
}

// machine asks one machine after the other for the next part, for as long as its patience lasts.
// The error is errBusy if one of them has the whole file.
func (s *search) machine(ctx context.Context) (*feeder, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := fmt.Errorf("no machine has %v: %w", s.digest, tapestry.ErrNotFound)
	s.locate(ctx)
	for at := 0; ctx.Err() == nil; at++ { // an answer adds others
		who, more := s.candidate(at)
		if !more {
			break
		}
		if !s.mayBeAsked(who.ID) {
			continue
		}
		have := s.download.Have()
		want := span{have, (have/blobs.PartSize + 1) * blobs.PartSize}
		l, answer, failed := s.open(ctx, who, "", want)
		if failed == nil && l.size < have {
			l.close()
			failed = fmt.Errorf("it says that the file has %d bytes, and %d are here", l.size, have)
		}
		if failed == nil {
			return &feeder{link: l, first: answer, want: want}, nil
		}
		if !errors.Is(failed, errNotNow) {
			s.fail(who.ID)
		}
		if !errors.Is(err, errBusy) { // that one says most
			err = failed
		}
	}
	return nil, err
}

// candidate returns one of the known machines.
func (s *search) candidate(at int) (who peer.AddrInfo, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at >= len(s.known) {
		return who, false
	}
	return s.known[at], true
}

// mayBeAsked reports whether a machine is another one, and has done nothing wrong.
func (s *search) mayBeAsked(p peer.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return p != s.cfg.Host.ID() && !s.wrong.has(p, wrongLife) && !slices.Contains(s.failed, tapestry.NodeIDFromPeer(p))
}

// fail has a machine not be asked again.
func (s *search) fail(p peer.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = append(s.failed, tapestry.NodeIDFromPeer(p))
}

// failures lists the machines that are not asked again.
func (s *search) failures() []tapestry.ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.failed)
}

// locate looks for machines that offer the file. Those in this machine's zone come first.
func (s *search) locate(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, locateTime)
	defer cancel()
	opts := []tapestry.LocateOption{tapestry.Limit(maxNamed), tapestry.Without(append(s.failures(), s.node.ID())...)}
	if s.zone() != "" {
		opts = append(opts, tapestry.Prefer(""))
	}
	for r, err := range s.node.LocateObject(ctx, guid(s.digest), s.cfg.App, opts...) {
		if err == nil {
			s.add(r.Peer)
			s.zones.Add(r.Peer.ID, r.Zone)
		}
	}
}

func (s *search) add(who peer.AddrInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.ContainsFunc(s.known, func(p peer.AddrInfo) bool { return p.ID == who.ID }) {
		s.known = append(s.known, who)
	}
}

// addNamed adds the machines that an answer names.
func (s *search) addNamed(answer *http.Response) {
	var others []peer.AddrInfo
	if text := answer.Header.Get(headerAsk); text != "" && json.Unmarshal([]byte(text), &others) == nil {
		for _, other := range others[:min(len(others), maxNamed)] {
			s.add(other)
		}
	}
}

// zone is this machine's zone.
func (c *Cache) zone() string { return c.cfg.Zone }

// inZone reports whether a peer is in this machine's zone.
func (c *Cache) inZone(p peer.ID) bool {
	zone, ok := c.zones.Get(p)
	return ok && c.zone() != "" && (zone == c.zone() || strings.HasPrefix(zone, c.zone()+"/"))
}

// counter returns the counter for bytes received from a peer.
func (c *Cache) counter(p peer.ID) Counter {
	if c.inZone(p) {
		return c.meter.Zone
	}
	return c.meter.Elsewhere
}
