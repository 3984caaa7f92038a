package daemon

import "os"

// checkBuffers warns if the UDP buffers are too small. It replaces quic-go's warning, which does
// not mention the consequences.
func (d *Daemon) checkBuffers() error {
	if !usesUDP(d.cfg) {
		return nil
	}
	if got, err := udpBuffer(); err == nil && got < wantBuffer {
		d.log.Warn("UDP buffers are too small, so packets will be lost under load; "+
			"run as root: sysctl -w net.core.rmem_max=7500000 net.core.wmem_max=7500000",
			"have_kib", got>>10, "want_kib", wantBuffer>>10)
	}
	return os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true")
}
