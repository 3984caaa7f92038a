package placement

import (
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Catalogs travel on streams of their own, and are verified outside the event loop (package
// internal/service/catalogs). This file applies them to the store. An update takes several calls,
// so that none blocks the loop for more than a few milliseconds: BeginUpdate, then PutSegment or
// DropSegment for each segment, and EndUpdate.

// A CatalogSession identifies a sequence of updates from one server.
type CatalogSession struct {
	Server idspace.ID
	Number pointers.Sequence
}

// ErrUnknownSession means that a later session has superseded the session, or that its catalog has
// been deleted.
var ErrUnknownSession = errors.New("unknown session")

// BeginUpdate starts applying an update from a neighbor. The caller must have verified the
// signature of its node record.
func (pl *Placer) BeginUpdate(e env.Env, from idspace.ID, m *wire.CatalogUpdate) (CatalogSession, error) {
	node, err := m.Server.Node()
	switch {
	case err != nil:
		return CatalogSession{}, err
	case pl.cfg.Space.Truncate(node.ID()) != from || node.Network != pl.cfg.Network:
		return CatalogSession{}, errors.New("the node record is not the sender's")
	}
	s := CatalogSession{from, pointers.Sequence{Generation: node.Generation, Counter: m.Session}}
	sv := pl.Store.UpdateServer(from, m.Server, node)
	if m.First {
		c := pl.Store.HoldCatalog(sv, e.Now())
		if c == nil {
			return s, pointers.ErrCatalogFull
		}
		if s.Number.Above(c.Session) {
			c.Session = s.Number
		}
		pl.expireCatalogs(e)
	}
	_, err = pl.catalogOf(s)
	return s, err
}

func (pl *Placer) catalogOf(s CatalogSession) (*pointers.Catalog, error) {
	c := pl.Store.HeldCatalog(s.Server)
	if c == nil || c.Session != s.Number {
		return nil, ErrUnknownSession
	}
	return c, nil
}

// PutSegment stores or updates a segment whose header has leftS seconds to live. The caller must
// have verified the header's signature and the list. The errors include those of
// pointers.Store.PutSegment.
func (pl *Placer) PutSegment(e env.Env, s CatalogSession, seg pointers.SignedSegment, leftS uint32) error {
	c, err := pl.catalogOf(s)
	switch rec := seg.Record; {
	case err != nil:
		return err
	case rec.Network != pl.cfg.Network || wire.ID(rec.Server) != s.Server:
		return errors.New("the header is not the sender's")
	case rec.Withdrawn || rec.Salts() != 1 || rec.Objects() > wire.MaxItems || !seg.Removed.Below(int(rec.Objects())):
		return fmt.Errorf("malformed segment of %d objects", rec.Objects())
	}
	seg.Until = e.Now().Add(min(inSeconds(leftS), inSeconds(seg.Record.LifeS), maxRecordTTL))
	err = pl.Store.PutSegment(c, seg)
	c.Synced = c.Synced && !errors.Is(err, pointers.ErrNoList)
	// In a large overlay, the server sends pointers instead, and no neighbor is worth waiting for.
	if !c.Synced && (errors.Is(err, pointers.ErrNoList) || err == nil && seg.Objects != nil) && pl.FewMembers() {
		pl.Store.Await(catalogTransfer(s.Server), e.Now())
	}
	return err
}

// OnCatalogProgress records that more of a server's update has arrived.
func (pl *Placer) OnCatalogProgress(e env.Env, server idspace.ID) {
	if t := catalogTransfer(server); pl.Store.Awaits(t, e.Now()) {
		pl.Store.Await(t, e.Now())
	}
}

// DropSegment deletes a segment.
func (pl *Placer) DropSegment(s CatalogSession, id catalog.ID) error {
	c, err := pl.catalogOf(s)
	if err == nil {
		pl.Store.DropSegment(c, id)
	}
	return err
}

// Unlisted returns the stored segments that a session has not mentioned.
func (pl *Placer) Unlisted(s CatalogSession) []catalog.ID {
	if c, err := pl.catalogOf(s); err == nil {
		return c.Unlisted()
	}
	return nil
}

// EndUpdate completes an update. Once its session has listed all segments, an update proves that
// the server is alive and the catalog is current.
func (pl *Placer) EndUpdate(e env.Env, s CatalogSession, m *wire.CatalogUpdate) error {
	c, err := pl.catalogOf(s)
	if err != nil {
		return err
	}
	c.Latency, _ = pl.Links.RTT(s.Server)
	pl.OnCatalogProgress(e, s.Server)
	if !m.Backlog {
		c.Synced = true
		pl.Store.Received(catalogTransfer(s.Server), e.Now())
	}
	switch {
	case m.Withdrawn:
		pl.Store.WithdrawCatalog(c)
	case m.Listed:
		pl.markAlive(e, c.Server(), e.Now())
		pl.Store.RefreshCatalog(c, e.Now())
	}
	pl.expireCatalogs(e)
	return nil
}

func catalogTransfer(server idspace.ID) pointers.Transfer {
	return pointers.Transfer{From: wire.ServerRefTo(server), Catalog: true}
}

// expireCatalogs handles timerCatalogs, and sets it.
func (pl *Placer) expireCatalogs(e env.Env) {
	if next := pl.Store.ExpireCatalogs(e.Now()); next != 0 {
		pl.arm(e, timerCatalogs, next)
	}
}

// SignSegment sets the header of a segment of this node's own catalog.
func (pl *Placer) SignSegment(e env.Env, seg *pointers.Segment, signed *wire.SignedRecord, rec *wire.BatchRecord) {
	pl.Store.SignSegment(pl.ownServer(e), seg, pointers.SignedSegment{Signed: signed, Record: rec, Until: e.Now().Add(inSeconds(rec.LifeS))})
	pl.armCheck(e)
}

// Forget deletes this node's own pointers to objects that have moved into its catalog. The holders
// drop theirs after the next digest. Tombstones stay.
func (pl *Placer) Forget(e env.Env, keys []pointers.Key) {
	for _, key := range keys {
		p := pl.Store.Find(key, pl.cfg.Self)
		if p == nil || p.State == pointers.Withdrawn {
			continue
		}
		for _, l := range p.PlacementList() {
			if b := l.Branch(); b.Out {
				pl.refreshSoon(e, pl.holder(b.Peer))
			} else {
				pl.Store.RemovePlacement(l)
			}
		}
	}
	pl.flush(e)
}
