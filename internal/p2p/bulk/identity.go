// Package bulk carries direct streams on TCP connections of their own (docs/protocol/extensions.md
// §8.4). TCP with TLS needs about a quarter of the CPU time of QUIC, and a separate connection
// keeps a transfer from delaying overlay messages.
//
// libp2p uses all connections to a peer interchangeably. The dialing side therefore uses a second
// host with a temporary identity, for which the node vouches at the start of each stream.
package bulk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
)

// maxField is the size limit of a key or signature, in bytes.
const maxField = 2048

// statement returns what a node signs to let the peer delegate open streams to server.
func statement(delegate, server peer.ID) []byte {
	return slices.Concat([]byte("tapestry bulk stream\x00"), appendField(nil, []byte(delegate)), []byte(server))
}

func appendField(b, field []byte) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(field))), field...)
}

func readField(r io.Reader) ([]byte, error) {
	var length uint16
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return nil, err
	}
	if length > maxField {
		return nil, fmt.Errorf("a field of %d bytes", length)
	}
	field := make([]byte, length)
	_, err := io.ReadFull(r, field)
	return field, err
}

// delegation returns the start of a stream from delegate to server, on behalf of key's owner.
func delegation(key crypto.PrivKey, delegate, server peer.ID) ([]byte, error) {
	public, err := crypto.MarshalPublicKey(key.GetPublic())
	if err != nil {
		return nil, err
	}
	signature, err := key.Sign(statement(delegate, server))
	return appendField(appendField(nil, public), signature), err
}

// readDelegation returns the key of the node that has signed the delegation in r.
func readDelegation(r io.Reader, delegate, server peer.ID) (crypto.PubKey, error) {
	public, err := readField(r)
	if err != nil {
		return nil, err
	}
	signature, err := readField(r)
	if err != nil {
		return nil, err
	}
	key, err := crypto.UnmarshalPublicKey(public)
	if err != nil {
		return nil, err
	}
	if ok, err := key.Verify(statement(delegate, server), signature); !ok || err != nil {
		return nil, errors.New("the delegation has a wrong signature")
	}
	return key, nil
}

// Accept reads the delegation at the start of s. It returns a stream whose remote peer is the node
// that has signed it.
func Accept(s network.Stream) (network.Stream, error) {
	key, err := readDelegation(s, s.Conn().RemotePeer(), s.Conn().LocalPeer())
	if err != nil {
		return nil, err
	}
	p, err := peer.IDFromPublicKey(key)
	return delegatedStream{s, delegatedConn{s.Conn(), p, key}}, err
}

type delegatedStream struct {
	network.Stream
	conn delegatedConn
}

func (s delegatedStream) Conn() network.Conn { return s.conn }

type delegatedConn struct {
	network.Conn
	peer peer.ID
	key  crypto.PubKey
}

func (c delegatedConn) RemotePeer() peer.ID            { return c.peer }
func (c delegatedConn) RemotePublicKey() crypto.PubKey { return c.key }
