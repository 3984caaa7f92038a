package control

import "github.com/tapestry-dolr/tapestry/internal/p2p/dialback"

// ExamineRequest asks for the readings that tapestry doctor checks in addition to the status.
type ExamineRequest struct{}

// ExamineReply holds the daemon's readings of its host, its process and the network.
type ExamineReply struct {
	Machine Machine `json:"machine"`
	Process Process `json:"process"`
	Mode    string  `json:"mode"` // configured mode: auto, server or client
	// Announced reports whether the advertised addresses are configured explicitly.
	Announced bool     `json:"announced"`
	Members   []Member `json:"members"` // results of the dial-back probes, one per neighbor that responded
	// MirrorAddress is the host:port that the mirror listens on, or empty if it is disabled.
	MirrorAddress string   `json:"mirror_address,omitempty"`
	MirrorOrigins []string `json:"mirror_origins,omitempty"` // the only origins that the mirror contacts
}

// Machine holds the readings of the host that do not need a running daemon.
type Machine struct {
	UDP           bool    `json:"udp"`             // the daemon is configured to listen on UDP
	UDPBuffer     int     `json:"udp_buffer"`      // obtainable UDP buffer size in bytes, up to UDPBufferWant
	UDPBufferWant int     `json:"udp_buffer_want"` // buffer size that QUIC requests, in bytes
	Routes        []Route `json:"routes"`          // routes to the seeds that have only a QUIC address
}

// Route describes the network path to a seed.
type Route struct {
	Seed string `json:"seed"`
	MTU  int    `json:"mtu"`  // path MTU in bytes, as far as the kernel knows
	Open bool   `json:"open"` // the daemon has a QUIC connection to the seed
}

// Process holds the daemon's resource usage and limits. A limit of 0 means unknown or unlimited.
type Process struct {
	Files           int   `json:"files"` // open file descriptors, including sockets
	FileLimit       int   `json:"file_limit"`
	HTTPConnections int   `json:"http_connections"` // limit on HTTP connections; 0 without --http
	Memory          int64 `json:"memory"`           // live heap after the last garbage collection, in bytes
	MemoryLimit     int64 `json:"memory_limit"`     // in bytes
	MemoryVariable  bool  `json:"memory_variable"`  // the limit comes from GOMEMLIMIT, not from the cgroup
}

// Member is the result of a dial-back probe: how one neighbor sees this node.
type Member struct {
	Peer string `json:"peer"`
	// AheadS is the minimum offset of the neighbor's clock from this host's, in seconds. It is
	// negative if the neighbor's clock is behind.
	AheadS float64 `json:"ahead_s"`
	// SeenAs is this node's IP address as observed by the neighbor.
	SeenAs string `json:"seen_as"`
	Here   bool   `json:"here"` // the neighbor runs on this host, so its dials bypass the firewall
	// Tried lists the advertised addresses with that IP, which the neighbor dialed. It is nil if the
	// neighbor was too busy to dial.
	Tried []Tried `json:"tried"`
}

// Tried is the result of dialing an address.
type Tried = dialback.Tried
