// Package p2p runs one node of the overlay on a libp2p host. The node's protocol is a
// single-threaded machine (package node). This package gives it messages, timers and local
// calls, and carries out what it wants: it implements env.World.
//
// One goroutine, the loop, owns the machine, its timers and the table of links. Everything else
// reaches the loop through a bounded mailbox:
//
//	stream from a peer                                          stream to a peer
//	        │                                                          ▲
//	        ▼                                                          │
//	reader, one per stream                                     writer, one per link
//	decodes frames, checks signatures                          dials, says hello, writes
//	reader.go  senders.go  verifier.go                         writer.go  dial.go
//	        │                                                          ▲
//	        ▼                                                          │
//	mailbox ──────────────────────► loop ────────────────────► queue, one per link
//	mailbox.go  inbox.go            loop.go  world.go             link.go  queue.go
//	        ▲                         │ timers.go
//	        │                         ├─► caller that waits for an outcome     calls.go
//	        │                         ├─► handler, one goroutine per message   deliver.go
//	        │                         └─► observers of events                  subscribers.go
//	        │
//	        ├── callers of the API                                             calls.go
//	        ├── watchHost: addresses, connections, leases                      node.go
//	        ├── watchOverlay: finds the overlay again, saves neighbors         seeds.go  search.go
//	        └── followReachability: member or client                           mode.go
//
// A frame comes in: libp2p calls accept in a goroutine of its own. The reader checks the hello,
// then each frame. It waits while the peer has too many frames in the mailbox. The loop takes the
// next message from the peer that has used the least processing time lately (inbox.go), and gives
// it to the machine, in a step.
//
// A frame goes out: the machine calls Send or SendDial. The loop finds or makes the link and
// gathers the frames of some steps. When no more messages wait, or after a tenth of a millisecond,
// they go into the link's queue, and the writer writes them in one go. Acknowledgements wait
// up to a millisecond for other frames (acks.go).
//
// A link is up to two streams, one for each direction. Each is opened by the side that writes on
// it, and begins with a hello. If both hosts have dialed at the same time, the streams soon share
// one connection, and the other is closed. Bodies of objects travel on direct streams of their own
// (direct_stream.go). What happens when a peer has been started again at another address is in
// restarted.go.
//
// Invariants:
//   - The machine only gets messages that are decoded, checked and verified.
//   - A peer that sends too much is read more slowly. One that breaks the protocol is cut off.
//     Neither delays others by more than the message at which the loop works.
//   - Only SendDial and OpenStream dial. They use addresses from the peer's own signed record,
//     from the user, or from the host's own dealings with the peer.
//   - The loop never waits for a peer, a handler or a disk.
//   - If operators admit the members, a peer that has shown no valid certificate is not heard
//     (certificates.go).
//   - Close leaves no goroutine behind.
//
// Layer 7: imports node and what is below. Only the root package and tests import it.
package p2p
