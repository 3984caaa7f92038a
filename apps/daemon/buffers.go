package daemon

import (
	"os"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/doctor"
)

// wantBuffer is the UDP send and receive buffer size that quic-go requests, in bytes.
const wantBuffer = 7 << 20

// checkBuffers reads the size of the UDP buffers. A condition replaces quic-go's warning about
// small ones, which does not mention the consequences.
func (d *Daemon) checkBuffers() error {
	d.examiner.examined.Store(&doctor.Daemon{Machine: buffersOf(d.cfg)})
	return os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true")
}

func buffersOf(cfg config.Config) control.Machine {
	m := control.Machine{UDP: usesUDP(cfg), UDPBufferWant: wantBuffer, Routes: []control.Route{}}
	if bytes, err := udpBuffer(); err == nil && m.UDP {
		m.UDPBuffer = bytes
	}
	return m
}
