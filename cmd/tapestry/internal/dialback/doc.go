// Package dialback implements the reachability probe of "tapestry doctor". A daemon asks a neighbor
// to dial it back, which shows whether its ports are open, and learns its externally visible IP
// address and its clock offset along the way.
//
// A probe is one stream with three JSON messages:
//
//	requester → server   the requester's advertised addresses
//	server → requester   the server's time and the requester's observed IP address
//	server → requester   the result of dialing each address; omitted if the server is busy
//
// Probe is the requester's side and Server the neighbor's.
package dialback
