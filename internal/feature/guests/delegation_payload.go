package guests

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// signedMessagePrefix is prepended to a message by `ipfs key sign`, so that the signature is not
// valid for any other purpose.
const signedMessagePrefix = "libp2p-key signed message:"

// DelegationPayload returns the payload that a guest signs to authorize the node delegate to
// publish for it, for the duration ttl. The guest must sign it in the manner of `ipfs key sign`,
// with the key of its peer ID.
func DelegationPayload(by crypto.PubKey, guest peer.AddrInfo, delegate idspace.ID, made time.Time, ttl time.Duration) ([]byte, error) {
	p := payload{
		Timestamp: made.UnixMilli(), AdvisoryTTL: int64(ttl), ID: guest.ID.String(), Delegate: delegate.String(),
		Keys: []string{}, Addrs: []string{},
	}
	for _, a := range guest.Addrs {
		p.Addrs = append(p.Addrs, a.String())
	}
	if _, err := guest.ID.ExtractPublicKey(); errors.Is(err, peer.ErrNoPublicKey) {
		// An RSA peer ID does not embed its key.
		if p.PublicKey, err = crypto.MarshalPublicKey(by); err != nil {
			return nil, err
		}
	}
	return json.Marshal(p)
}

func (p *payload) verifyDelegation(by peer.ID, signed *wire.GuestWord) (delegate idspace.ID, err error) {
	if delegate, err = idspace.Parse(p.Delegate); err != nil {
		return delegate, fmt.Errorf("delegate: %w", err)
	}
	key, err := by.ExtractPublicKey()
	if errors.Is(err, peer.ErrNoPublicKey) {
		if key, err = crypto.UnmarshalPublicKey(p.PublicKey); err == nil && !by.MatchesPublicKey(key) {
			err = errors.New("the public key does not belong to the peer ID")
		}
	}
	if err != nil {
		return delegate, err
	}
	if good, err := key.Verify(append([]byte(signedMessagePrefix), signed.Payload...), signed.Signature); err != nil || !good {
		return delegate, errors.Join(errors.New("bad signature"), err)
	}
	return delegate, nil
}
