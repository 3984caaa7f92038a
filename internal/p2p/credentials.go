package p2p

import (
	"bytes"
	"errors"
	"io"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Credentials holds the certificate and the proofs of secrets that this node presents. Each change
// is signed into the node's record, and presented before the next one. It is safe for concurrent
// use.
type Credentials struct {
	self       peer.ID
	selfRecord *records.Self
	gate       records.Gate
	book       *records.Book
	verifier   *records.Verifier
	present    func() // sends the new record to the peers

	mu sync.Mutex // serializes changes
}

// SetSecrets replaces the overlay's secrets, and disconnects the peers that have none of the new
// ones.
func (c *Credentials) SetSecrets(secrets []string) error {
	if c.gate.Secrets == nil {
		return errors.New("this node was started without a secret")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.gate.Secrets.Set(secrets); err != nil {
		return err
	}
	c.verifier.Purge()
	proofs := c.gate.Secrets.Proofs(c.self)
	if bytes.Equal(proofs, c.selfRecord.Credentials().Proofs) {
		return nil
	}
	if err := c.selfRecord.SetProofs(proofs); err != nil {
		return err
	}
	c.present()
	return nil
}

// RenewCertificate replaces this node's certificate.
func (c *Credentials) RenewCertificate(text string) error {
	if c.gate.Certificates == nil {
		return errors.New("this node was started without admission")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	cert, err := c.gate.Certificates.Renew(text)
	if err != nil {
		return err
	}
	if proto.Equal(cert, c.selfRecord.Credentials().Certificate) {
		return nil
	}
	if err := c.selfRecord.SetCertificate(cert); err != nil {
		return err
	}
	c.present()
	return nil
}

// bodyHello returns the hello of a direct stream. It includes this node's credentials only if the
// server has some too, because no other server checks them.
func (c *Credentials) bodyHello(server idspace.ID, app string, guid idspace.ID) *wire.StreamHello {
	hello := &wire.StreamHello{App: app, Guid: guid[:]}
	own, theirs := c.selfRecord.Credentials(), records.CredentialsOf(c.book.Record(server))
	if theirs.Certificate != nil || c.gate.Certificates.Required() {
		hello.Admission = own.Certificate
	}
	if len(theirs.Proofs) > 0 || c.gate.Secrets.Required() || !c.book.Contains(server) {
		hello.Proofs = own.Proofs
	}
	return hello
}

// sessionReply returns the server's hello, with the kinds of credentials that the client's has.
func (c *Credentials) sessionReply(hello *wire.StreamHello) *wire.StreamHello {
	reply, own := &wire.StreamHello{Guid: hello.Guid}, c.selfRecord.Credentials()
	if hello.Admission != nil {
		reply.Admission = own.Certificate
	}
	if len(hello.Proofs) > 0 {
		reply.Proofs = own.Proofs
	}
	return reply
}

// writeHello begins a stream to server with the hello for an object.
func (c *Credentials) writeHello(s io.Writer, server idspace.ID, app string, guid idspace.ID) error {
	return writeBodyHello(s, c.bodyHello(server, app, guid))
}

// credentialsIn returns what the sender of a hello presents.
func credentialsIn(hello *wire.StreamHello) records.Credentials {
	return records.Credentials{Certificate: hello.Admission, Proofs: hello.Proofs}
}
