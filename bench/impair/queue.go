//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"syscall"
)

// Constants from linux/netfilter.h and linux/netfilter/nfnetlink_queue.h.
const (
	subsystemQueue = 3 << 8             // NFNL_SUBSYS_QUEUE
	messagePacket  = subsystemQueue     // NFQNL_MSG_PACKET
	messageVerdict = subsystemQueue | 1 // NFQNL_MSG_VERDICT
	messageConfig  = subsystemQueue | 2 // NFQNL_MSG_CONFIG

	attrPacketHeader  = 1      // NFQA_PACKET_HDR
	attrVerdictHeader = 2      // NFQA_VERDICT_HDR
	attrCommand       = 1      // NFQA_CFG_CMD
	attrParams        = 2      // NFQA_CFG_PARAMS
	attrMaxLength     = 3      // NFQA_CFG_QUEUE_MAXLEN
	attrTypeMask      = 0x3fff // NLA_TYPE_MASK

	commandBind  = 1 // NFQNL_CFG_CMD_BIND
	copyMetadata = 1 // NFQNL_COPY_META

	verdictDrop   = 0 // NF_DROP
	verdictAccept = 1 // NF_ACCEPT

	netfilterHeaderSize = 4 // struct nfgenmsg
)

const (
	// maxQueued is the number of packets that may await a verdict. The kernel drops further ones.
	maxQueued = 20_000
	// receiveBufferSize is the size of the socket's buffer in bytes, enough for bursts of packets.
	receiveBufferSize = 16 << 20
)

// A queue is a netlink socket bound to an NFQUEUE. Only setVerdict is safe for concurrent use.
type queue struct {
	fd     int
	number uint16
	buffer []byte
}

// openQueue binds to a queue. The kernel keeps the packets and reports only their metadata.
func openQueue(number uint16) (*queue, error) {
	fd, err := syscall.Socket(syscall.AF_NETLINK, syscall.SOCK_RAW, syscall.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("open netlink socket: %w", err)
	}
	q := &queue{fd: fd, number: number, buffer: make([]byte, 64<<10)}
	err = errors.Join(
		syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_RCVBUFFORCE, receiveBufferSize),
		q.send(messageConfig, attrCommand, []byte{commandBind, 0, 0, 0}),
		q.send(messageConfig, attrParams, []byte{0, 0, 0, 0, copyMetadata}),
		q.send(messageConfig, attrMaxLength, binary.BigEndian.AppendUint32(nil, maxQueued)),
	)
	if err != nil {
		syscall.Close(fd)
		return nil, fmt.Errorf("bind queue %d: %w", number, err)
	}
	return q, nil
}

// setVerdict accepts or drops a queued packet.
func (q *queue) setVerdict(id, verdict uint32) error {
	return q.send(messageVerdict, attrVerdictHeader, binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, verdict), id))
}

// send sends a message with one attribute. If the kernel rejects it, receive returns the error.
func (q *queue) send(message, attribute uint16, value []byte) error {
	const attributeAt = syscall.NLMSG_HDRLEN + netfilterHeaderSize
	b := make([]byte, attributeAt+syscall.NLA_HDRLEN+align(len(value)))
	binary.NativeEndian.PutUint32(b, uint32(len(b)))
	binary.NativeEndian.PutUint16(b[4:], message)
	binary.NativeEndian.PutUint16(b[6:], syscall.NLM_F_REQUEST)
	binary.BigEndian.PutUint16(b[syscall.NLMSG_HDRLEN+2:], q.number)
	binary.NativeEndian.PutUint16(b[attributeAt:], uint16(syscall.NLA_HDRLEN+len(value)))
	binary.NativeEndian.PutUint16(b[attributeAt+2:], attribute)
	copy(b[attributeAt+syscall.NLA_HDRLEN:], value)
	return syscall.Sendto(q.fd, b, 0, &syscall.SockaddrNetlink{Family: syscall.AF_NETLINK})
}

// receive waits for a datagram from the kernel, and calls handle with the ID of each packet in it.
func (q *queue) receive(handle func(id uint32)) error {
	n, _, err := syscall.Recvfrom(q.fd, q.buffer, 0)
	if errors.Is(err, syscall.EINTR) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("receive: %w", err)
	}
	messages, err := syscall.ParseNetlinkMessage(q.buffer[:n])
	if err != nil {
		return fmt.Errorf("parse netlink message: %w", err)
	}
	for _, m := range messages {
		switch m.Header.Type {
		case syscall.NLMSG_ERROR:
			if code := int32(binary.NativeEndian.Uint32(m.Data)); code != 0 {
				return fmt.Errorf("queue %d: %w", q.number, syscall.Errno(-code))
			}
		case messagePacket:
			if id, ok := packetID(m.Data[netfilterHeaderSize:]); ok {
				handle(id)
			}
		}
	}
	return nil
}

// packetID returns the ID in the attributes of a packet message.
func packetID(attributes []byte) (id uint32, ok bool) {
	for len(attributes) >= syscall.NLA_HDRLEN+4 {
		length := max(int(binary.NativeEndian.Uint16(attributes)), syscall.NLA_HDRLEN)
		if binary.NativeEndian.Uint16(attributes[2:])&attrTypeMask == attrPacketHeader {
			return binary.BigEndian.Uint32(attributes[syscall.NLA_HDRLEN:]), true
		}
		attributes = attributes[min(align(length), len(attributes)):]
	}
	return 0, false
}

// align rounds a length up to netlink's alignment of 4 bytes.
func align(length int) int { return (length + 3) &^ 3 }
