// Package p2p runs one overlay node on a libp2p host. The protocol is a single-threaded state
// machine (package node). This package feeds it messages, timers and local requests, and performs
// its I/O by implementing env.World. The packages below it do the jobs that need no access to the
// event loop:
//
//	mailbox     the loop's input queues and timers
//	nodehost    the libp2p host, as far as the node may use it
//	limits      resource manager, connection manager, rate limits and bans
//	records     signing, verifying and storing node records; admission certificates
//	rejoin      joining, rejoining and changing the role (adapter: recovery.go)
//	nat         reachability, relays and hole punching (adapter: traversal.go)
//	stall       replacing connections that pass no data (adapter: stalls.go)
//
// One goroutine, the event loop, owns the state machine, its timers and the table of links. Other
// goroutines reach it only through a bounded mailbox:
//
//	stream from a peer                                      stream to a peer
//	        │                                                      ▲
//	        ▼                                                      │
//	reader, one per stream                                 writer, one per link
//	decodes and verifies frames                            dials, sends the hello, writes
//	reader.go  senders.go                                  writer.go  connector.go
//	        │                                                      ▲
//	        ▼                                                      │
//	mailbox ──────────────────────► loop ────────────────► send queue, one per link
//	tasks.go                        loop.go  world.go      link.go  queue.go
//	        ▲                         │
//	        │                         ├─► caller waiting for an outcome        calls.go
//	        │                         ├─► handler, one goroutine per message   deliver.go
//	        │                         └─► event observers                      subscribers.go
//	        │
//	        ├── API calls                                                      calls.go
//	        ├── host events and lease renewal                                  node.go
//	        └── package rejoin                                                 recovery.go
//
// Receiving: a reader validates the stream's hello and then each frame. It blocks while the peer
// has too many frames in the mailbox. The loop takes the next message from the peer that has
// recently used the least processing time, and runs one step of the state machine with it.
//
// Sending: the state machine calls Send or SendDial. The loop finds or creates the link and encodes
// the message into its send queue. It wakes the writer when no more input is queued, or after
// 100 µs, so that the frames of several steps share one write. Acknowledgements wait up to 1 ms for
// other frames (acks.go).
//
// Two peers use one stream per direction. Each stream is opened by its sender and starts with a
// hello. After a simultaneous dial both streams migrate to one connection, and the other connection
// is closed. Object content travels on separate direct streams (direct_stream.go). restarted.go
// handles peers that have restarted at another address. The messages to a busy object bypass links
// and the loop (message_stream.go).
//
// A Node connects the loop to the following parts (build.go). None of them refers to the Node or to
// the loop's state:
//
//	Apps               runs the handlers of applications          deliver.go  merge.go
//	calls              requests that wait for their outcome       calls.go
//	Subscribers        queues of events                           subscribers.go
//	connector          opens, probes and closes connections       connector.go
//	reverser           asks a peer to dial this node              reverse.go
//	StreamDialer       opens direct streams and sessions          stream_dialer.go
//	StreamServer       serves them                                stream_server.go
//	MessageStreams     messages that bypass the core              message_stream.go
//	admissionControl   which peers belong to the overlay          admission.go
//	Credentials        this node's certificate and secrets        credentials.go
//	faultReporter      resets, counts and bans                    fault.go
//	conflicts          peers of incompatible versions             versions.go
//	rival              another run with this node's key           duplicate_key.go
//	ownRecord          changes this node's record                 own_record.go
//	linkStreams        starts readers and writers                 parts.go
//	relayFinder        meets a member at a common neighbor        relayed.go
//
// Invariants:
//   - The state machine receives only messages that are decoded, validated and verified.
//   - A peer that sends too much is throttled, and one that violates the protocol is disconnected.
//     Neither delays other peers by more than the message in progress.
//   - Every dial waits for its turn (dial_queue.go). It uses addresses from the peer's own signed
//     record, from the user, or already in the host's peerstore.
//   - The loop never waits for a peer, a handler or a disk.
//   - If admission is configured, messages from a peer without a valid certificate are not
//     processed (admission.go).
//   - Close leaves no goroutine running.
package p2p
