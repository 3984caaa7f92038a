// Package mux carries the connections from one client node to the services of one server node
// (docs/protocol/services.md, docs/design/connections.md#sessions).
//
// A [Session] holds the connections, and outlives its paths, the streams that carry its frames:
//
//	Channel "web" ─ Conn ─┐
//	Channel "db"  ─ Conn ─┴─ main path   replaced after an outage, or when there is a better one
//	              └ Conn ─── lane        carries a heavy connection, so that it delays no other
//
// Each end keeps what it has sent until the other acknowledges it. To move a connection, the client
// attaches it to another path, and both ends continue from what the other has received.
//
// Unlike in a general multiplexer, the server accepts or refuses each connection, so that a client
// can safely try another replica. The server can ask the client to drain, and the client measures
// the round-trip time and notices an unresponsive server within a second.
//
// Session.mu guards a session with all its parts, and unexported methods require it unless they
// block. It is never held while a goroutine blocks, so the package works in a synctest bubble.
package mux
