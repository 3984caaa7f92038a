// Package dialback implements the reachability probe. A node asks a peer to dial it back, which
// shows whether its ports are open, and learns its observed IP address and its clock offset along
// the way.
//
// A probe is one stream of JSON values:
//
//	requester → server   the addresses to dial
//	server → requester   the server's time and the requester's observed IP address
//	server → requester   one or more lists of dial results; none if the server is busy
//
// Request is the requester's side and Server the peer's.
package dialback
