package roster

import (
	"encoding/binary"
	"errors"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A Kind is the type of a statement. Statements of unknown kinds are stored, and have no effect.
type Kind uint8

// The kinds of statement.
const (
	Locked   Kind = iota + 1 // only listed hosts are admitted
	Signs                    // Host has the signer's key
	Kept                     // Host is listed
	Invited                  // Host has issued Invitation
	Joined                   // Host is listed, unless Invitation is canceled
	Canceled                 // Invitation is canceled
	Removed                  // Host is never admitted again
	Request                  // Host asks to join; signed by the invitation's key, and in no roster
	Holds                    // Host has the token of Invitation, but was listed without it
	Shared                   // Host has issued Invitation, which admits its holders without listing them
)

// MaxName is the maximum size of a host name, in bytes.
const MaxName = wire.MaxAttributeValue

// A Statement is one fact about an overlay's hosts. Its kind determines which fields are set.
type Statement struct {
	Kind       Kind
	Host       idspace.ID
	Invitation idspace.ID // the ID of the invitation's key
	At, Until  int64      // in Unix seconds, by the signer's clock
	// Uses is 0 for any number. For Locked and Canceled, it is the number of their Kept statements.
	// For Removed, 1 means that the host's invitations stay valid.
	Uses    uint32
	Network string
	Name    string // of Host; not authenticated
}

// header is the part of an encoded statement that precedes the network and the name.
type header struct {
	Kind             Kind
	Host, Invitation idspace.ID
	At, Until        int64
	Uses             uint32
	NetworkSize      uint8
}

// Encode returns the bytes that are signed.
func (s Statement) Encode() []byte {
	h := header{s.Kind, s.Host, s.Invitation, s.At, s.Until, s.Uses, uint8(len(s.Network))}
	b, _ := binary.Append(nil, binary.BigEndian, h) // Fails only for a type without a fixed size.
	return append(b, s.Network+s.Name...)
}

var errMalformed = errors.New("malformed statement")

// Decode is the inverse of Encode.
func Decode(b []byte) (Statement, error) {
	var h header
	n, err := binary.Decode(b, binary.BigEndian, &h)
	if err != nil || int(h.NetworkSize) > min(len(b)-n, wire.MaxNetwork) {
		return Statement{}, errMalformed
	}
	network, name := string(b[n:][:h.NetworkSize]), string(b[n:][h.NetworkSize:])
	if !ValidName(name) {
		return Statement{}, errMalformed
	}
	return Statement{h.Kind, h.Host, h.Invitation, h.At, h.Until, h.Uses, network, name}, nil
}

// ValidName reports whether a statement can hold a host name.
func ValidName(name string) bool { return len(name) <= MaxName && utf8.ValidString(name) }

// A Signed is a statement whose signature has been verified.
type Signed struct {
	Statement
	Signer   idspace.ID
	Envelope []byte // the form in which it is sent and stored
}
