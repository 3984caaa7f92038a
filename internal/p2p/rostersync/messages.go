package rostersync

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/tapestry-dolr/tapestry/internal/base/frame"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
)

const (
	maxFrame      = 4 << 10 // in bytes
	maxStatements = 1 << 18 // in one direction of an exchange
)

// An Introduction is what a host says about itself.
type Introduction struct {
	Name      string `json:"name,omitempty"`
	Stateless bool   `json:"stateless,omitempty"` // it may have a new identity at its next start
	InMemory  bool   `json:"in_memory,omitempty"` // it certainly will
	Signs     []byte `json:"signs,omitempty"`     // the envelope of its Signs statement, if it has the signer's key
	Pass      []byte `json:"pass,omitempty"`      // if it has a stateless invitation
}

// A greeting is the first message in each direction.
type greeting struct {
	Introduction
	CatchingUp bool           `json:"catching_up,omitempty"`
	Summary    roster.Summary `json:"summary,omitzero"`
	// Restrictions is that digest of the sender's roster.
	Restrictions uint64 `json:"restrictions,omitempty"`
	Request      []byte `json:"request,omitempty"`
}

// A Verdict tells a host why it is not admitted. The zero value means that it is.
type Verdict struct {
	Error string `json:"error,omitempty"`
	Final bool   `json:"final,omitempty"`
}

// VerdictOf encodes an error, which may be nil.
func VerdictOf(err error) Verdict {
	if err == nil {
		return Verdict{}
	}
	return Verdict{fmt.Sprintf("%.500s", err), isRefusal(err)}
}

// Err is the inverse of VerdictOf.
func (v Verdict) Err() error {
	switch {
	case v.Error == "":
		return nil
	case v.Final:
		return roster.Refusal(v.Error)
	}
	return errors.New(v.Error)
}

func isRefusal(err error) bool { return errors.As(err, new(roster.Refusal)) }

// A conn reads and writes frames. Writes are buffered, and the next read or Flush reports their
// errors.
type conn struct{ *bufio.ReadWriter }

func newConn(s io.ReadWriter) conn {
	return conn{bufio.NewReadWriter(bufio.NewReader(s), bufio.NewWriter(s))}
}

func (c conn) writeFrame(b []byte) {
	_, _ = c.Write(append(binary.AppendUvarint(nil, uint64(len(b))), b...))
}

func (c conn) readFrame() ([]byte, error) {
	if err := c.Flush(); err != nil {
		return nil, err
	}
	size, err := frame.ReadSize(c, maxFrame)
	if err != nil {
		return nil, err
	}
	b := make([]byte, size)
	_, err = io.ReadFull(c, b)
	return b, err
}

func writeMessage[M greeting | Verdict](c conn, m M) {
	b, _ := json.Marshal(m) // These types always encode.
	c.writeFrame(b)
}

func readMessage[M greeting | Verdict](c conn) (m M, err error) {
	b, err := c.readFrame()
	if err == nil {
		err = json.Unmarshal(b, &m)
	}
	return m, err
}

func (c conn) readGreeting() (greeting, error) {
	g, err := readMessage[greeting](c)
	if err == nil && !roster.ValidName(g.Name) {
		return g, errors.New("invalid host name in a greeting")
	}
	return g, err
}

func (c conn) writeStatements(all []roster.Signed) {
	for _, s := range all {
		c.writeFrame(s.Envelope)
	}
	c.writeFrame(nil)
}

// readStatements passes each envelope to add.
func (c conn) readStatements(add func([]byte) error) error {
	for count := 0; ; count++ {
		envelope, err := c.readFrame()
		if err != nil || len(envelope) == 0 {
			return err
		}
		if count == maxStatements {
			return fmt.Errorf("more than %d statements", maxStatements)
		}
		if err := add(envelope); err != nil {
			return err
		}
	}
}
