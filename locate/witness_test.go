package locate

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestTestimonyCoversWhatAReplyProves(t *testing.T) {
	type exchange struct {
		iterativeQuery
		*wire.Routed
		*wire.LocateReply
	}
	record := func(text string) *wire.SignedRecord { return &wire.SignedRecord{Payload: []byte(text)} }
	for name, forge := range map[string]func(*exchange){
		"":                 func(*exchange) {},
		"unsigned":         func(x *exchange) { x.Testimony = nil },
		"another witness":  func(x *exchange) { x.to = idspace.ID{2} },
		"replayed":         func(x *exchange) { x.Call++ },
		"another query":    func(x *exchange) { x.routed = []byte("other") },
		"more salts":       func(x *exchange) { x.Salts = 3 },
		"no doubt":         func(x *exchange) { x.UnsureSalts = 0 },
		"no server":        func(x *exchange) { x.Replicas = nil },
		"broken proof":     func(x *exchange) { x.Replicas[0].Proof = nil },
		"another referral": func(x *exchange) { x.Nearest[0].PublicKey = []byte("key") },
		"no referral":      func(x *exchange) { x.Nearest = nil },
	} {
		x := exchange{iterativeQuery{to: idspace.ID{1}, routed: []byte("query")}, &wire.Routed{Call: 7}, &wire.LocateReply{
			Salts: 1, UnsureSalts: 1, Nearest: []*wire.SignedRecord{record("node")},
			Replicas: []*wire.FoundReplica{{Pointer: record("pointer"), Server: record("server"), Proof: []byte("proof")}},
		}}
		payload := wire.Pack(&wire.TestimonyRecord{Node: x.to[:], Digest: digest(x.Call, x.routed, x.LocateReply)})
		x.Testimony = &wire.SignedRecord{PayloadType: []byte(wire.TestimonyKind), Payload: payload}
		forge(&x)
		if got := x.isGenuine(x.Routed, x.LocateReply); got != (name == "") {
			t.Errorf("forgery %q: genuine is %v", name, got)
		}
	}
}
