package wire

import (
	"time"

	"google.golang.org/protobuf/proto"
)

// Kind identifies the type of a link message. Its value is the message's field number in Frame.
type Kind uint8

// Message kinds, in the order of wire.proto.
const (
	KindHello Kind = iota + 1
	KindBeacon
	KindBeaconAck
	KindUnlink
	KindLeave
	KindLeafSet
	KindRow
	KindRecordRequest
	KindRecords
	KindRouted
	KindAck
	KindMulticast
	KindMulticastAck
	KindInserted
	KindStrangers
	KindWitness
	KindWitnessReply
	KindIndirectProbe
	KindIndirectAck
	KindRefresh
	KindRefreshReply
	KindListing
	KindWanted
	KindDeposit
	KindPlaced
	KindOffer
	KindReceipt
	KindSlice

	kindEnd
)

// Message is a message that can be sent over a link and passed to a node's Step method.
type Message interface {
	proto.Message
	Kind() Kind
	// check validates a decoded message against the protocol's limits.
	check() error
}

func (*Hello) Kind() Kind         { return KindHello }
func (*Beacon) Kind() Kind        { return KindBeacon }
func (*BeaconAck) Kind() Kind     { return KindBeaconAck }
func (*Unlink) Kind() Kind        { return KindUnlink }
func (*Leave) Kind() Kind         { return KindLeave }
func (*LeafSet) Kind() Kind       { return KindLeafSet }
func (*Row) Kind() Kind           { return KindRow }
func (*RecordRequest) Kind() Kind { return KindRecordRequest }
func (*Records) Kind() Kind       { return KindRecords }
func (*Routed) Kind() Kind        { return KindRouted }
func (*Ack) Kind() Kind           { return KindAck }
func (*Multicast) Kind() Kind     { return KindMulticast }
func (*MulticastAck) Kind() Kind  { return KindMulticastAck }
func (*Inserted) Kind() Kind      { return KindInserted }
func (*Strangers) Kind() Kind     { return KindStrangers }
func (*Witness) Kind() Kind       { return KindWitness }
func (*WitnessReply) Kind() Kind  { return KindWitnessReply }
func (*IndirectProbe) Kind() Kind { return KindIndirectProbe }
func (*IndirectAck) Kind() Kind   { return KindIndirectAck }
func (*Refresh) Kind() Kind       { return KindRefresh }
func (*RefreshReply) Kind() Kind  { return KindRefreshReply }
func (*Listing) Kind() Kind       { return KindListing }
func (*Wanted) Kind() Kind        { return KindWanted }
func (*Deposit) Kind() Kind       { return KindDeposit }
func (*Placed) Kind() Kind        { return KindPlaced }
func (*Offer) Kind() Kind         { return KindOffer }
func (*Receipt) Kind() Kind       { return KindReceipt }
func (*Slice) Kind() Kind         { return KindSlice }

// New returns an empty message of kind k, or nil if there is no such kind.
func New(k Kind) Message {
	if k < KindHello || k >= kindEnd {
		return nil
	}
	return kinds[k].empty()
}

// kinds holds the name and the constructor of each kind.
var kinds = [kindEnd]struct {
	name  string
	empty func() Message
}{
	KindHello:         {"hello", empty[Hello]},
	KindBeacon:        {"beacon", empty[Beacon]},
	KindBeaconAck:     {"beacon-ack", empty[BeaconAck]},
	KindUnlink:        {"unlink", empty[Unlink]},
	KindLeave:         {"leave", empty[Leave]},
	KindLeafSet:       {"leaf-set", empty[LeafSet]},
	KindRow:           {"row", empty[Row]},
	KindRecordRequest: {"record-request", empty[RecordRequest]},
	KindRecords:       {"records", empty[Records]},
	KindRouted:        {"routed", empty[Routed]},
	KindAck:           {"ack", empty[Ack]},
	KindMulticast:     {"multicast", empty[Multicast]},
	KindMulticastAck:  {"multicast-ack", empty[MulticastAck]},
	KindInserted:      {"inserted", empty[Inserted]},
	KindStrangers:     {"strangers", empty[Strangers]},
	KindWitness:       {"witness", empty[Witness]},
	KindWitnessReply:  {"witness-reply", empty[WitnessReply]},
	KindIndirectProbe: {"indirect-probe", empty[IndirectProbe]},
	KindIndirectAck:   {"indirect-ack", empty[IndirectAck]},
	KindRefresh:       {"refresh", empty[Refresh]},
	KindRefreshReply:  {"refresh-reply", empty[RefreshReply]},
	KindListing:       {"listing", empty[Listing]},
	KindWanted:        {"wanted", empty[Wanted]},
	KindDeposit:       {"deposit", empty[Deposit]},
	KindPlaced:        {"placed", empty[Placed]},
	KindOffer:         {"offer", empty[Offer]},
	KindReceipt:       {"receipt", empty[Receipt]},
	KindSlice:         {"slice", empty[Slice]},
}

func empty[T any, M interface {
	*T
	Message
}]() Message {
	return M(new(T))
}

// Kinds returns all message kinds in order.
func Kinds() []Kind {
	all := make([]Kind, 0, kindEnd-1)
	for k := KindHello; k < kindEnd; k++ {
		all = append(all, k)
	}
	return all
}

// String returns the name of the kind, as used in traces and counters.
func (k Kind) String() string {
	if k < KindHello || k >= kindEnd {
		return "unknown"
	}
	return kinds[k].name
}

// Maintenance reports whether messages of this kind serve only table maintenance. A full queue
// sheds such messages first (docs/protocol/README.md §3.3).
func (k Kind) Maintenance() bool { return k == KindLeafSet || k == KindRow || k == KindRecordRequest }

// Copy returns a shallow copy of m.
func (m *Routed) Copy() *Routed {
	return &Routed{
		Call: m.Call, Tx: m.Tx, Key: m.Key, BodyKind: m.BodyKind, Body: m.Body, Path: m.Path,
		HopsLeft: m.HopsLeft, DeadlineMs: m.DeadlineMs, Exact: m.Exact, Excluded: m.Excluded,
		Explain: m.Explain, Notes: m.Notes, Reply: m.Reply, Trail: m.Trail, Refusal: m.Refusal, SpentUs: m.SpentUs,
		Resent: m.Resent, Follow: m.Follow, RetryAfterMs: m.RetryAfterMs, Limit: m.Limit, Routers: m.Routers,
		AwaitedMs: m.AwaitedMs, WithinUs: m.WithinUs,
	}
}

// MaxWithin is the highest value of Routed.Within.
const MaxWithin = time.Minute

// Within returns the highest RTT of the links that m may take, or 0 if it may take any.
func (m *Routed) Within() time.Duration {
	if m.BodyKind != BodyKind_BODY_LOCATE {
		return 0
	}
	return time.Duration(min(m.WithinUs, uint64(MaxWithin/time.Microsecond))) * time.Microsecond
}

// HandlersBusy reports whether m is a refusal by a destination that is handling too many messages
// of the application. Unlike other busy refusals, it does not indicate congestion of the network.
func (m *Routed) HandlersBusy() bool {
	return m.Refusal == Refusal_REFUSAL_BUSY && m.Limit == Limit_LIMIT_PEER
}
