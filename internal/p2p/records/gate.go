package records

import (
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Credentials are what a node presents to be admitted to an overlay.
type Credentials struct {
	Certificate *wire.SignedRecord
	Proofs      []byte
}

// CredentialsOf returns the credentials in a node record.
func CredentialsOf(r *wire.NodeRecord) Credentials {
	return Credentials{r.GetAdmission(), r.GetProofs()}
}

// A Gate decides which peers are admitted. The zero Gate admits all.
type Gate struct {
	Certificates *Certificates
	Secrets      *Secrets
}

// Check returns an error if the credentials do not currently admit p.
func (g Gate) Check(c Credentials, p peer.ID) error {
	if err := g.Secrets.Check(c.Proofs, p); err != nil {
		return err
	}
	return g.Certificates.Check(c.Certificate, p)
}

// Closed reports whether peers need credentials.
func (g Gate) Closed() bool { return g.Secrets.Required() || g.Certificates.Required() }

// Error codes with which a node resets the stream of a peer that shares no secret with it.
const (
	CodeNoSecret    network.StreamErrorCode = 0x7a07
	CodeWrongSecret network.StreamErrorCode = 0x7a08
)

// SecretRefusal returns a text for the user if err is a stream reset by which a peer rejected this
// node for lack of a common secret. Otherwise it returns "".
func SecretRefusal(err error) string {
	switch ResetCode(err) {
	case CodeNoSecret:
		return "its overlay is private, and this node has no secret: join with a token from tapestry invite"
	case CodeWrongSecret:
		return "it has a different secret: join with a current token from tapestry invite, or compare the secret files"
	}
	return ""
}
