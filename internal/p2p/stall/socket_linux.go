package stall

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// setMaxSegment limits the segments of a socket's future connections. Zero removes the limit. After
// a failure they work as usual.
func setMaxSegment(socket syscall.RawConn, size int) {
	_ = socket.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, size) })
}

// socketCounters returns nil if the kernel does not count the bytes of an established connection.
func socketCounters(socket syscall.RawConn) func() counters {
	read := func() (c counters) {
		_ = socket.Control(func(fd uintptr) { // It fails only if the socket is closed.
			info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			if err != nil {
				return
			}
			c = counters{
				sent: int64(info.Bytes_sent), received: int64(info.Bytes_received), lost: int64(info.Bytes_retrans),
				packetsSent: int64(info.Segs_out), packetsReceived: int64(info.Segs_in),
				acks: int64(info.Bytes_acked), rtt: time.Duration(info.Rtt+info.Rttvar) * time.Microsecond,
				windowFull: info.Unacked == 0 && info.Notsent_bytes > 0,
			}
		})
		return c
	}
	if read().received == 0 {
		return nil
	}
	return read
}
