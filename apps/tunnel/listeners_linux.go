package tunnel

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"syscall"
)

// Constants of sock_diag(7).
const (
	sockDiagByFamily = 20
	tcpListen        = 10
	diagMessageSize  = 72 // of struct inet_diag_msg
	diagPortOffset   = 4
	diagAddrOffset   = 8
)

// A diagRequest is a netlink message with a struct inet_diag_req_v2.
type diagRequest struct {
	Header           syscall.NlMsghdr
	Family, Protocol uint8
	_                [2]byte
	States           uint32
	_                [48]byte
}

// readListeners reads the listening sockets of this network namespace. The kernel keeps them in a
// table of their own, so the cost does not grow with the number of connections, as that of reading
// /proc/net/tcp does. After an error, the table has what could be read.
func readListeners() (listenerTable, error) {
	table := listenerTable{}
	return table, errors.Join(table.read(syscall.AF_INET, 4), table.read(syscall.AF_INET6, 16))
}

func (t listenerTable) read(family uint8, addrSize int) error {
	fd, err := syscall.Socket(syscall.AF_NETLINK, syscall.SOCK_RAW|syscall.SOCK_CLOEXEC, syscall.NETLINK_INET_DIAG)
	if err != nil {
		return err
	}
	defer syscall.Close(fd)
	q := diagRequest{Family: family, Protocol: syscall.IPPROTO_TCP, States: 1 << tcpListen}
	q.Header = syscall.NlMsghdr{Len: uint32(binary.Size(q)), Type: sockDiagByFamily, Flags: syscall.NLM_F_REQUEST | syscall.NLM_F_DUMP}
	request, err := binary.Append(nil, binary.NativeEndian, q)
	if err != nil {
		return err
	}
	if err := syscall.Sendto(fd, request, 0, &syscall.SockaddrNetlink{Family: syscall.AF_NETLINK}); err != nil {
		return err
	}
	buf := make([]byte, 32<<10) // the largest datagram of a dump
	for {
		n, err := syscall.Read(fd, buf)
		if err != nil {
			return err
		}
		messages, err := syscall.ParseNetlinkMessage(buf[:n])
		if err != nil {
			return err
		}
		for _, m := range messages {
			if m.Header.Type == syscall.NLMSG_DONE {
				return nil
			}
			if m.Header.Type != sockDiagByFamily || len(m.Data) < diagMessageSize {
				return errors.ErrUnsupported
			}
			addr, _ := netip.AddrFromSlice(m.Data[diagAddrOffset:][:addrSize])
			t[netip.AddrPortFrom(addr.Unmap(), binary.BigEndian.Uint16(m.Data[diagPortOffset:]))] = true
		}
	}
}
