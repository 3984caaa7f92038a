// Package guests stores the signed words of guests. A guest is a provider of content that is not a
// node itself, and for which a node publishes (docs/protocol/extensions.md §7.8). A word is a
// record that a guest has signed: the payload of IPIP-526, as Kubo's custom routers send it. It
// says which content the guest has, where the guest can be dialed, and until when. A word that
// names a delegate lists no content: it allows that node to say what the guest has.
//
// Invariants: every word was signed by its peer and has not expired. All words together stay
// within the limits of the store on objects and bytes, and those of one peer within its share. With
// a datastore, the words survive a restart.
//
// Layer 7: imports only idspace and wire; the root package imports it.
package guests

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// MaxWord is the size limit of a word in bytes: some hundred CIDs. Kubo sends a hundred at a
	// time.
	MaxWord = 32 << 10
	// MaxLife is how long a word is valid at most, from when it was signed. Kubo asks for a day, and
	// sends a new word after 22 hours.
	MaxLife = 48 * time.Hour
	// skew is how far a peer's clock may be ahead.
	skew = 2 * time.Minute
)

// ErrWord says that a word has no valid signature, or has expired.
var ErrWord = errors.New("the provider's signed record is not valid")

// Word is a record that a guest has signed.
type Word struct {
	Signed   *wire.GuestWord
	Peer     peer.AddrInfo
	GUIDs    []idspace.ID // its content, each object once; empty if there is a delegate
	Delegate idspace.ID   // the node that says what the guest has; zero: GUIDs does
	Made     time.Time
	Until    time.Time
}

// payload is the signed part of a word. The signature covers the SHA-256 of its bytes as they were
// sent. Delegations are signed differently (delegation.go).
type payload struct {
	Keys        []string
	Timestamp   int64 // Unix, ms
	AdvisoryTTL int64 // ns
	ID          string
	Addrs       []string
	Delegate    string `json:",omitempty"` // a node's identifier
	PublicKey   []byte `json:",omitempty"` // the key of a guest whose peer ID does not contain it
}

// Open decodes a word and checks it.
func Open(signed *wire.GuestWord, now time.Time) (w Word, err error) {
	if len(signed.Payload) > MaxWord {
		return w, fmt.Errorf("%w: %d bytes, at most %d allowed", ErrWord, len(signed.Payload), MaxWord)
	}
	var p payload
	if err := json.Unmarshal(signed.Payload, &p); err != nil {
		return w, fmt.Errorf("%w: %w", ErrWord, err)
	}
	w.Signed = signed
	if w.Peer.ID, err = peer.Decode(p.ID); err != nil {
		return w, fmt.Errorf("%w: %w", ErrWord, err)
	}
	if p.Delegate != "" {
		w.Delegate, err = p.verifyDelegation(w.Peer.ID, signed)
	} else {
		err = verify(w.Peer.ID, signed)
	}
	if err != nil {
		return w, fmt.Errorf("%w: %w", ErrWord, err)
	}
	w.Made = time.UnixMilli(p.Timestamp)
	w.Until = w.Made.Add(min(time.Duration(p.AdvisoryTTL), MaxLife))
	if w.Made.After(now.Add(skew)) || !w.Until.After(now) {
		return w, fmt.Errorf("%w: it was signed at %v, for %v", ErrWord, w.Made.UTC(), time.Duration(p.AdvisoryTTL))
	}
	return w, w.read(&p)
}

func verify(by peer.ID, signed *wire.GuestWord) error {
	key, err := by.ExtractPublicKey()
	if err != nil {
		return err
	}
	sum := sha256.Sum256(signed.Payload)
	if good, err := key.Verify(sum[:], signed.Signature); err != nil || !good {
		return errors.Join(errors.New("bad signature"), err)
	}
	return nil
}

// read copies the content and the addresses from the payload.
func (w *Word) read(p *payload) error {
	if !w.Delegate.IsZero() {
		p.Keys = nil
	} else if len(p.Keys) == 0 {
		return fmt.Errorf("%w: it names no content", ErrWord)
	}
	for _, text := range p.Keys {
		c, err := cid.Decode(text)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrWord, err)
		}
		w.GUIDs = append(w.GUIDs, idspace.Hash(c.Hash()))
	}
	slices.SortFunc(w.GUIDs, idspace.Compare)
	w.GUIDs = slices.Compact(w.GUIDs)
	for _, text := range p.Addrs {
		a, err := multiaddr.NewMultiaddr(text)
		if err != nil {
			continue // this transport is not known here; other addresses may work
		}
		if at, _ := peer.SplitAddr(a); at != nil {
			w.Peer.Addrs = append(w.Peer.Addrs, at)
		}
	}
	slices.SortStableFunc(w.Peer.Addrs, func(a, b multiaddr.Multiaddr) int { return cmp.Compare(closeness(a), closeness(b)) })
	w.Peer.Addrs = w.Peer.Addrs[:min(len(w.Peer.Addrs), wire.MaxAddrs)]
	return nil
}

// closeness says how near a host must be to dial an address. If a word has too many addresses,
// those that everybody can dial are kept.
func closeness(a multiaddr.Multiaddr) int {
	switch {
	case manet.IsPublicAddr(a):
		return 0
	case manet.IsIPLoopback(a):
		return 2
	}
	return 1
}

// Dialable returns the guest with the addresses that this host may dial. Anybody can sign any
// address. A public host could thus be made to connect to machines in its private network. So it
// dials only public addresses, and no DNS names, which may resolve to anything. own are the host's
// addresses.
func (w *Word) Dialable(own []multiaddr.Multiaddr) peer.AddrInfo {
	guest := w.Peer
	if slices.ContainsFunc(own, manet.IsPublicAddr) {
		guest.Addrs = slices.DeleteFunc(slices.Clone(guest.Addrs), func(a multiaddr.Multiaddr) bool {
			_, err := manet.ToIP(a)
			return err != nil || !manet.IsPublicAddr(a)
		})
	}
	return guest
}

// Allows reports whether the word lets node say that the guest has the object guid.
func (w *Word) Allows(node, guid idspace.ID) bool {
	return w.Delegate == node && !node.IsZero() || w.Has(guid)
}

// Has reports whether the word lists an object.
func (w *Word) Has(guid idspace.ID) bool {
	_, has := slices.BinarySearchFunc(w.GUIDs, guid, idspace.Compare)
	return has
}

// Named returns the guests that a node may name for an object. Each guest is listed once, with the
// addresses that it has signed last. Words without a valid signature are ignored.
func Named(words []*wire.GuestWord, node, guid idspace.ID, now time.Time) (named []Word) {
	latest := make(map[peer.ID]Word)
	for _, signed := range words {
		w, err := Open(signed, now)
		if err != nil {
			continue
		}
		if l, ok := latest[w.Peer.ID]; !ok || w.Made.After(l.Made) {
			latest[w.Peer.ID] = w
		}
		if !w.Allows(node, guid) {
			continue
		}
		if i := slices.IndexFunc(named, func(o Word) bool { return o.Peer.ID == w.Peer.ID }); i < 0 {
			named = append(named, w)
		} else if w.Until.After(named[i].Until) {
			named[i] = w
		}
	}
	for i := range named {
		named[i].Peer = latest[named[i].Peer.ID].Peer
	}
	return named
}
