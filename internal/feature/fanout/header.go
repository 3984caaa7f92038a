package fanout

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

type object pointers.Key

// A stream is the messages of one sender to one object.
type stream struct {
	sender idspace.ID
	object
}

// id returns the ID of a message. The number 0 has none, so its key names the notes on the stream.
func (o object) id(seq uint64) uint64 {
	sum := idspace.Hash(append(o.GUID[:], o.App...))
	return binary.BigEndian.Uint64(sum[:]) + seq
}

// key returns the key of a message in the inbox.
func (s stream) key(seq uint64) messageKey { return keyOf(s.sender, s.id(seq)) }

func objectOf(guid []byte, app string) object { return object{GUID: wire.ID(guid), App: app} }

// signedText returns what the signature of m covers.
func (s *Service) signedText(m *wire.ServersMessage) []byte {
	return fmt.Appendf(nil, "tapestry to all:%q%x%q%x%x", s.cfg.Network, m.Guid, m.App, sha256.Sum256(m.Payload), m.Header)
}

// sign adds h to m, unless this node has no key or the result would be too large.
func (s *Service) sign(m *wire.ServersMessage, h *wire.ServersHeader) {
	if s.cfg.Key == nil {
		return
	}
	key, keyErr := crypto.MarshalPublicKey(s.cfg.Key.GetPublic())
	m.Header = wire.Pack(h)
	signature, err := s.cfg.Key.Sign(s.signedText(m))
	m.Key, m.Signature = key, signature
	size := len(m.Payload) + len(m.App) + len(m.Header) + len(key) + len(signature)
	if err != nil || keyErr != nil || size > wire.MaxPayload-unsignedBytes {
		m.Header, m.Key, m.Signature = nil, nil, nil
	}
}

// unsignedBytes is the room for the other fields of a message, and for relaying it.
const unsignedBytes = 256

// verify returns the header of m and its sender.
func (s *Service) verify(m *wire.ServersMessage) (h *wire.ServersHeader, sender idspace.ID, err error) {
	key, err := crypto.UnmarshalPublicKey(m.Key)
	if err != nil {
		return nil, sender, err
	}
	if good, err := key.Verify(s.signedText(m), m.Signature); err != nil || !good {
		return nil, sender, errors.Join(errors.New("bad signature"), err)
	}
	p, err := peer.IDFromPublicKey(key)
	if err != nil {
		return nil, sender, err
	}
	h, err = wire.Unpack(m.Header, new(wire.ServersHeader))
	if err == nil && m.Id != objectOf(m.Guid, m.App).id(h.Seq) {
		err = errors.New("the ID does not match the header")
	}
	return h, overlay.IDOf(p), err
}

func sentAt(h *wire.ServersHeader) time.Time { return time.UnixMilli(int64(h.GetSentMs())) }

// lifetime returns how long after its call began a copy of a message may arrive.
func lifetime(h *wire.ServersHeader) time.Duration {
	return MaxSendTime + min(milliseconds(h.GetKeepMs()), MaxRepairTime)
}

// isRecent reports whether the inbox would still know the message. Otherwise it may be a replay.
func isRecent(h *wire.ServersHeader) bool {
	age := time.Since(sentAt(h))
	return -maxClockSkew <= age && age <= lifetime(h)+maxClockSkew
}

func milliseconds(ms uint32) time.Duration { return time.Duration(ms) * time.Millisecond }

func inMilliseconds(d time.Duration) uint32 { return uint32(max(d, 0).Milliseconds()) }
