package locate

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The nodes that an iterative lookup asks about an object are its witnesses. One whose record is
// known is asked once for all keys, and omits the node records that the requester has. It
// need not be dialed either: it signs its reply to a routed query, so a node on the path can only
// drop that reply, and the witness is then dialed after all.

// omittedPerKey is the number of known nodes that a query lists for each of its keys. It exceeds
// the number asked for, because the witness may not know some of them.
const omittedPerKey = defaultClosest + 1

// recordPrint identifies one version of a node's record. Like fingerprint, it includes the call
// number, so that no node can prepare a record that hides another.
func recordPrint(call env.Call, id idspace.ID, record *wire.SignedRecord) uint64 {
	var b [8 + idspace.Size + 16]byte
	binary.BigEndian.PutUint64(b[:], uint64(call))
	copy(b[8:], id[:])
	copy(b[8+idspace.Size:], record.GetSignature())
	sum := idspace.Hash(b[:])
	return binary.BigEndian.Uint64(sum[:])
}

// recordOf returns the record of a candidate.
func (it *iterativeLookup) recordOf(id idspace.ID) *wire.SignedRecord {
	if r := it.referred[id]; r != nil {
		return r
	}
	return it.owner.directory.Record(id)
}

// widen turns the query q, with the body m, into one for a witness, if q.to can be one.
func (it *iterativeLookup) widen(e env.Env, call env.Call, q *iterativeQuery, m *wire.Locate) {
	if !it.salted || it.recordOf(q.to) == nil {
		return
	}
	for _, k := range it.keys {
		isDue := k != q.keys[0] && !k.done && k.contacts[q.to] == nil && k.queries < maxQueries
		if isDue && slices.Contains(firstN(k.candidates, it.closest), q.to) {
			k.queries++
			q.keys = append(q.keys, k)
		}
	}
	for _, k := range q.keys {
		m.Salts |= 1 << k.salt
		for _, id := range firstN(k.candidates, omittedPerKey) {
			if !slices.Contains(q.omitted, id) && len(q.omitted) < wire.MaxFound {
				q.omitted = append(q.omitted, id)
				m.Omit = wire.AppendPrint(m.Omit, recordPrint(call, id, it.recordOf(id)))
			}
		}
	}
	_, linked := it.owner.links.RTT(q.to)
	if it.mayRoute != nil && it.mayRoute() && !it.routeFailed && !linked && e.Conn(q.to).State != env.Open {
		m.Here, m.Fresh = false, true
	}
}

// dial repeats the routed query q, whose number is call, directly. The lookup routes no further
// ones, because nodes on the paths may be malicious.
func (q iterativeQuery) dial(e env.Env, call env.Call) {
	it := q.lookup
	it.routeFailed = true
	it.endQuery(e, call)
	for _, k := range q.keys {
		k.forget(q.to)
	}
	it.onProgress(e)
}

// onOutside continues the lookup without the witness of q, which is no member. Its keys have other
// roots, so it neither votes nor casts doubt.
func (q iterativeQuery) onOutside(e env.Env, call env.Call) {
	it := q.lookup
	it.endQuery(e, call)
	for _, k := range q.keys {
		k.contacts[q.to].outside = true
	}
	it.owner.directory.PutBack(q.to)
	it.onProgress(e)
}

// isGenuine reports whether the reply r, with the body m, comes from the node that q has asked.
// The host has verified the signature.
func (q iterativeQuery) isGenuine(r *wire.Routed, m *wire.LocateReply) bool {
	if q.routed == nil {
		path := via(r)
		return len(path) == 1 && path[0] == q.to
	}
	signed, err := m.Testimony.Testimony()
	return err == nil && wire.ID(signed.Node) == q.to && bytes.Equal(signed.Digest, digest(r.Call, q.routed, m))
}

// digest covers a query, and all that decides what its reply proves.
func digest(call uint64, query []byte, m *wire.LocateReply) []byte {
	var b []byte
	number := func(n uint64) { b = binary.BigEndian.AppendUint64(b, n) }
	text := func(s []byte) {
		number(uint64(len(s)))
		b = append(b, s...)
	}
	record := func(r *wire.SignedRecord) {
		text(r.GetPublicKey())
		text(r.GetPayload())
	}
	number(call)
	text(query)
	number(uint64(m.Salts))
	number(uint64(m.UnsureSalts))
	number(uint64(len(m.Replicas)))
	for _, f := range m.Replicas {
		record(f.Pointer)
		record(f.Server)
		text(f.Proof)
		number(uint64(f.Under))
	}
	for _, r := range m.Nearest {
		record(r)
	}
	sum := sha256.Sum256(b)
	return sum[:]
}
