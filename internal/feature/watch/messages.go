package watch

import (
	"encoding/binary"
	"errors"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var errMalformed = errors.New("malformed watch message")

// A request subscribes to an object. The reply is the digest of the object's servers.
type request struct {
	token  uint64 // random; identifies the watch, and keeps other nodes from forging notifications
	object pointers.Key
}

func (r request) encode() []byte {
	return append(append(binary.BigEndian.AppendUint64(nil, r.token), r.object.GUID[:]...), r.object.App...)
}

func decodeRequest(b []byte) (request, error) {
	const fixed = 8 + idspace.Size
	if len(b) <= fixed {
		return request{}, errMalformed
	}
	r := request{binary.BigEndian.Uint64(b), pointers.Key{GUID: idspace.ID(b[8:fixed]), App: string(b[fixed:])}}
	if !r.object.Valid() {
		return request{}, errMalformed
	}
	return r, nil
}

// A notification reports a change. The reply is one byte if the watch exists, and otherwise empty.
type notification struct {
	token    uint64
	salt     uint8
	moved    bool // the sender is no longer the root, and has dropped the subscription
	renewAll bool // another root may have lost its subscription
}

// The flags of a notification.
const (
	flagMoved = 1 << iota
	flagRenewAll
)

func (n notification) encode() []byte {
	b := append(binary.BigEndian.AppendUint64(nil, n.token), n.salt, 0)
	if n.moved {
		b[9] |= flagMoved
	}
	if n.renewAll {
		b[9] |= flagRenewAll
	}
	return b
}

func decodeNotification(b []byte) (notification, error) {
	if len(b) < 10 {
		return notification{}, errMalformed
	}
	return notification{binary.BigEndian.Uint64(b), b[8], b[9]&flagMoved != 0, b[9]&flagRenewAll != 0}, nil
}
