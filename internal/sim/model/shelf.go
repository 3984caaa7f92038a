package model

import (
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// Shelf is an index from objects to their servers, with an expiry time per entry.
type Shelf struct {
	held map[idspace.ID][]Entry
}

// Entry records that Server has an object. It expires at Until.
type Entry struct {
	Server Addr
	Until  mono.Time
}

// Put stores an entry for key. If the server already has an entry, the later expiry is kept.
func (s *Shelf) Put(key idspace.ID, e Entry) {
	if s.held == nil {
		s.held = map[idspace.ID][]Entry{}
	}
	for i, have := range s.held[key] {
		if have.Server == e.Server {
			s.held[key][i].Until = max(have.Until, e.Until)
			return
		}
	}
	s.held[key] = append(s.held[key], e)
}

// Remove removes the entry of server for key.
func (s *Shelf) Remove(key idspace.ID, server Addr) {
	s.deleteFunc(key, func(e Entry) bool { return e.Server == server })
}

// deleteFunc removes the entries of key for which del returns true.
func (s *Shelf) deleteFunc(key idspace.ID, del func(Entry) bool) {
	left := slices.DeleteFunc(s.held[key], del)
	if len(left) > 0 {
		s.held[key] = left
	} else {
		delete(s.held, key)
	}
}

// Drop removes all entries of server.
func (s *Shelf) Drop(server Addr) {
	for _, key := range s.Keys() {
		s.Remove(key, server)
	}
}

// Servers returns the servers with an unexpired entry for key, oldest entry first.
func (s *Shelf) Servers(key idspace.ID, now mono.Time) (all []Addr) {
	for _, e := range s.held[key] {
		if now.Before(e.Until) {
			all = append(all, e.Server)
		}
	}
	return all
}

// Entries returns the entries for key.
func (s *Shelf) Entries(key idspace.ID) []Entry { return s.held[key] }

// Keys lists all keys, in order.
func (s *Shelf) Keys() []idspace.ID { return slices.SortedFunc(maps.Keys(s.held), idspace.Compare) }

// Sweep removes expired entries.
func (s *Shelf) Sweep(now mono.Time) {
	for _, key := range s.Keys() {
		s.deleteFunc(key, func(e Entry) bool { return e.Until <= now })
	}
}

// Forever is an expiry time beyond the end of any run.
const Forever = mono.Time(100 * 365 * 24 * time.Hour)
