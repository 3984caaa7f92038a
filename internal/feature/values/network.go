package values

import (
	"context"
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// valueApp is the reserved application for storing and querying values (docs/protocol/extensions.md
// §7.7).
const valueApp = "/tapestry/value"

// handle handles a peer's request to get or store a value.
func (s *Service) handle(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.ValueRequest))
	if err != nil {
		return nil, err
	}
	reply, err := s.Answer(ctx, in.Key, in.By, m)
	if err != nil {
		return nil, err
	}
	return wire.Pack(reply), nil
}

// A queryFunc sends one message. It is overlay.Node.Query or overlay.Node.SendTo.
type queryFunc func(ctx context.Context, to idspace.ID, app string, payload []byte) (overlay.Delivery, error)

// call sends a request that fits in one message, and decodes the reply.
func (query queryFunc) call(ctx context.Context, to idspace.ID, request *wire.ValueRequest) (*wire.ValueReply, error) {
	d, err := query(ctx, to, valueApp, wire.Pack(request))
	if err != nil {
		return nil, err
	}
	m, err := wire.Unpack(d.Reply, new(wire.ValueReply))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", overlay.ErrInvalid, err)
	}
	return m, nil
}

// isRefusal reports whether an error is the receiver's answer, and not a failure to reach it.
func isRefusal(err error) bool {
	return errors.As(err, new(overlay.HandlerError)) || errors.Is(err, overlay.ErrNoHandler) || errors.Is(err, overlay.ErrNotJoined)
}

// salted returns the salted keys of key. The root of each stores the value.
func (s *Service) salted(key string) []idspace.ID {
	return s.node.SaltedKeys(idspace.Hash([]byte(key)))
}

// roles returns this node's role for each salted key, with up to numSuccessors successors.
func (s *Service) roles(keys []idspace.ID) []Role {
	roles := make([]Role, len(keys))
	peers := make([][]idspace.ID, len(keys))
	s.node.P2P.Inspect(func(core node.View) {
		for i, key := range keys {
			peers[i], roles[i].Root = core.Answers(key, numSuccessors)
			if !roles[i].Root && core.Active() {
				peers[i] = []idspace.ID{core.NextHop(key).To} // zero while all candidates are suspected
			}
		}
	})
	for i, ids := range peers {
		for _, id := range ids {
			_, record := s.node.P2P.PeerInfo(id)
			roles[i].Peers = append(roles[i].Peers, Peer{ID: id, Generation: record.GetGeneration()})
		}
	}
	return roles
}

// neighborIDs returns the nodes in this node's routing tables.
func (s *Service) neighborIDs() (ids []idspace.ID) {
	s.node.P2P.Inspect(func(core node.View) {
		for id := range core.Uses {
			ids = append(ids, id)
		}
	})
	return ids
}
