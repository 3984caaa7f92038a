package main

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
)

// The controller writes requests to a worker's standard input, and reads responses and events from
// its standard output, all as JSON values.

// maxIdentities is the number of nodes that a run can create, including those that it replaces.
const maxIdentities = 100

// A workerConfig is the argument of a worker process.
type workerConfig struct {
	overlay
	Index int
	Dir   string
	Seeds []int
	// TermStep makes the nodes lead with different terms, unless it is zero.
	TermStep time.Duration
}

// An overlay determines the key and the address of every node of a run.
type overlay struct {
	Seed      uint64
	FirstPort int
}

func keyFrom(text string) crypto.PrivKey {
	seed := sha256.Sum256([]byte(text))
	key, _, err := crypto.GenerateEd25519Key(bytes.NewReader(seed[:]))
	if err != nil {
		panic(err) // The reader has enough bytes.
	}
	return key
}

func peerOf(key crypto.PrivKey) peer.ID {
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		panic(err) // Every Ed25519 key has an ID.
	}
	return id
}

func (o overlay) key(node int) crypto.PrivKey { return keyFrom(fmt.Sprint(o.Seed, "/", node)) }

func (o overlay) addrInfo(node int) peer.AddrInfo {
	addr := multiaddr.StringCast(fmt.Sprintf("/ip4/127.0.0.1/udp/%d/quic-v1", o.FirstPort+node))
	return peer.AddrInfo{ID: peerOf(o.key(node)), Addrs: []multiaddr.Multiaddr{addr}}
}

// A request is a call for a worker to make.
type request struct {
	Seq     int
	Op      string // see worker.do
	Key     string
	Arg     string
	Token   []byte
	Nodes   []int
	Timeout time.Duration
}

// A response is the result of a request or, if Seq is 0, an event.
type response struct {
	Seq     int
	Event   string // "ready", "one" or "all" (a delivery), or "led"
	Value   string
	Token   []byte
	Number  int64
	Nodes   []int
	Handled int
	Failed  int
	// From and To are the first and the last time at which a leader has seen that it leads. All
	// processes share the wall clock.
	From, To time.Time
	Err      string
	Class    errorClass
}

// An errorClass says what an error implies about the effect of its call.
type errorClass string

const (
	success  errorClass = ""
	absent   errorClass = "absent"
	unknown  errorClass = "unknown" // the call may have taken effect
	rejected errorClass = "rejected"
)

// The names that the workloads use.
const (
	leaderRegister = "leader"
	topic          = "topic"   // every node subscribes to it
	service        = "service" // every second node serves it
	leaderTerm     = 3 * time.Second
)
