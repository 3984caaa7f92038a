package guests

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	// MaxRecordSize is the size limit of a record in bytes. It allows several hundred CIDs; Kubo sends
	// a hundred per record.
	MaxRecordSize = 32 << 10
	// MaxTTL is the longest time that a record is valid after it was signed. Kubo requests 24 hours
	// and renews after 22.
	MaxTTL = 48 * time.Hour
	// maxClockSkew is how far a guest's clock may be ahead of this node's.
	maxClockSkew = 2 * time.Minute
)

// ErrInvalidRecord reports that a record is malformed, has no valid signature, or has expired.
var ErrInvalidRecord = errors.New("the provider's signed record is not valid")

var validProtocol = regexp.MustCompile(`^[\w./-]{0,63}$`)

// A Record is the verified, decoded form of a record that a guest has signed.
type Record struct {
	Signed   *wire.GuestWord
	Peer     peer.AddrInfo
	GUIDs    []idspace.ID // provided objects, sorted and distinct; empty if Delegate is set
	Delegate idspace.ID   // node authorized to list the guest's objects, or zero
	Made     time.Time
	Until    time.Time
}

// payload is the signed part of a record. The signature covers the SHA-256 of the bytes as
// received. Delegations are signed differently; see DelegationPayload.
type payload struct {
	Keys        []string
	Timestamp   int64 // Unix time in milliseconds
	AdvisoryTTL int64 // nanoseconds
	ID          string
	Addrs       []string
	Delegate    string `json:",omitempty"` // ID of the authorized node
	PublicKey   []byte `json:",omitempty"` // set if the peer ID does not embed the key
}

// Open decodes a record, and verifies its signature and validity period.
func Open(signed *wire.GuestWord, now time.Time) (r Record, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w: %w", ErrInvalidRecord, err)
		}
	}()
	if len(signed.Payload) > MaxRecordSize {
		return r, fmt.Errorf("%d bytes, at most %d allowed", len(signed.Payload), MaxRecordSize)
	}
	if !validProtocol.MatchString(signed.Protocol) {
		return r, errors.New("the protocol must have up to 63 letters, digits, '.', '_', '/' and '-'")
	}
	var p payload
	if err := json.Unmarshal(signed.Payload, &p); err != nil {
		return r, err
	}
	if err := input.CheckPeerID(p.ID); err != nil {
		return r, err
	}
	r.Signed = signed
	if r.Peer.ID, err = peer.Decode(p.ID); err != nil {
		return r, err
	}
	if p.Delegate != "" {
		r.Delegate, err = p.verifyDelegation(r.Peer.ID, signed)
	} else {
		err = verify(r.Peer.ID, signed)
	}
	if err != nil {
		return r, err
	}
	r.Made = time.UnixMilli(p.Timestamp)
	r.Until = r.Made.Add(min(time.Duration(p.AdvisoryTTL), MaxTTL))
	if r.Made.After(now.Add(maxClockSkew)) || !r.Until.After(now) {
		return r, fmt.Errorf("it was signed at %v, for %v", r.Made.UTC(), time.Duration(p.AdvisoryTTL))
	}
	return r, r.read(&p)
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

// read parses the CIDs and addresses in p into r.
func (r *Record) read(p *payload) error {
	if !r.Delegate.IsZero() {
		p.Keys = nil
	} else if len(p.Keys) == 0 {
		return errors.New("it lists no content")
	}
	for _, text := range p.Keys {
		if err := input.CheckIdentifier(text); err != nil {
			return err
		}
		c, err := cid.Decode(text)
		if err != nil {
			return err
		}
		r.GUIDs = append(r.GUIDs, idspace.Hash(c.Hash()))
	}
	slices.SortFunc(r.GUIDs, idspace.Compare)
	r.GUIDs = slices.Compact(r.GUIDs)
	for _, text := range p.Addrs {
		if len(text) > input.MaxAddress {
			continue
		}
		a, err := multiaddr.NewMultiaddr(text)
		if err != nil {
			continue // Skip an unknown transport; the other addresses may work.
		}
		if at, _ := peer.SplitAddr(a); at != nil {
			r.Peer.Addrs = append(r.Peer.Addrs, at)
		}
	}
	slices.SortStableFunc(r.Peer.Addrs, func(a, b multiaddr.Multiaddr) int { return cmp.Compare(scope(a), scope(b)) })
	r.Peer.Addrs = slices.Clone(r.Peer.Addrs[:min(len(r.Peer.Addrs), wire.MaxAddrs)])
	return nil
}

// scope ranks an address: 0 for public, 1 for private and 2 for loopback. If a record has too many
// addresses, those with the lowest rank are kept.
func scope(a multiaddr.Multiaddr) int {
	switch {
	case manet.IsPublicAddr(a):
		return 0
	case manet.IsIPLoopback(a):
		return 2
	}
	return 1
}

// Dialable returns the guest with only the addresses that a host with the addresses own may dial. A
// guest can sign any address, and could thus make a public host connect into its private network
// (SSRF). A public host therefore dials only public IP addresses, and no DNS names, which may
// resolve to anything.
func (r *Record) Dialable(own []multiaddr.Multiaddr) peer.AddrInfo {
	guest := r.Peer
	if slices.ContainsFunc(own, manet.IsPublicAddr) {
		guest.Addrs = slices.DeleteFunc(slices.Clone(guest.Addrs), func(a multiaddr.Multiaddr) bool {
			_, err := manet.ToIP(a)
			return err != nil || !manet.IsPublicAddr(a)
		})
	}
	return guest
}

// listensOnly reports whether the guest has signed the unspecified addresses on which it listens,
// and no other.
func (r *Record) listensOnly() bool {
	return len(r.Peer.Addrs) > 0 && !slices.ContainsFunc(r.Peer.Addrs, func(a multiaddr.Multiaddr) bool { return !manet.IsIPUnspecified(a) })
}

// Allows reports whether the record authorizes node to return the guest as a provider of guid.
func (r *Record) Allows(node, guid idspace.ID) bool {
	return (r.Delegate == node && !node.IsZero()) || r.Has(guid)
}

// Has reports whether the record lists an object.
func (r *Record) Has(guid idspace.ID) bool {
	_, has := slices.BinarySearchFunc(r.GUIDs, guid, idspace.Compare)
	return has
}

// authorized returns one record for each guest that node may return as a provider of guid. Each has
// the guest's most recently signed addresses. Invalid records are ignored.
func authorized(records []*wire.GuestWord, node, guid idspace.ID, now time.Time) (named []Record) {
	latest := make(map[peer.ID]Record)
	for _, signed := range records {
		r, err := Open(signed, now)
		if err != nil {
			continue
		}
		if l, ok := latest[r.Peer.ID]; !ok || r.Made.After(l.Made) {
			latest[r.Peer.ID] = r
		}
		if !r.Allows(node, guid) {
			continue
		}
		if i := slices.IndexFunc(named, func(o Record) bool { return o.Peer.ID == r.Peer.ID }); i < 0 {
			named = append(named, r)
		} else if r.Until.After(named[i].Until) {
			named[i] = r
		}
	}
	for i := range named {
		named[i].Peer = latest[named[i].Peer.ID].Peer
	}
	return named
}
