package daemon

import (
	"context"
	"fmt"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/feature/access"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
)

func (g *guard) rosterOption() tapestry.Option {
	return access.Option[tapestry.Option](g.private.Access())
}

func (g *guard) becomeSigner() error {
	g.reloadMu.Lock()
	defer g.reloadMu.Unlock()
	if g.private.Unconfirmed {
		return tapestry.ErrNotJoined
	}
	return stack.Of(g.node).Access.BecomeSigner(g.private.BecomeSigner)
}

// Roster implements control.API.
func (a *api) Roster(ctx context.Context, q control.RosterRequest) (tapestry.Roster, error) {
	key, err := optionalKey(q.Key)
	if err == nil && q.ToSign {
		err = stack.Of(a.d.node).Access.CheckKey(key)
	}
	if err != nil {
		return tapestry.Roster{}, err
	}
	r, err := a.d.node.Roster(ctx, q.Distrusted...)
	for i, m := range r.Members {
		if name := a.d.hosts.Cached(m.ID); m.Name == "" && roster.ValidName(name) {
			r.Members[i].Name = name
		}
	}
	return r, err
}

// LockOverlay implements control.API.
func (a *api) LockOverlay(ctx context.Context, q control.LockRequest) (struct{}, error) {
	if q.Force {
		return struct{}{}, a.d.node.ForceLockOverlay(ctx, q.Keep...)
	}
	return struct{}{}, a.d.node.LockOverlay(ctx, q.Keep...)
}

// Cancel implements control.API.
func (a *api) Cancel(ctx context.Context, q control.CancelRequest) (struct{}, error) {
	return struct{}{}, a.d.node.CancelInvitation(ctx, q.ID)
}

// Remove implements control.API.
func (a *api) Remove(ctx context.Context, q control.RemoveRequest) (tapestry.Roster, error) {
	key, err := optionalKey(q.Key)
	if err != nil {
		return tapestry.Roster{}, err
	}
	return stack.Of(a.d.node).Access.Remove(ctx, key, q.Hosts, roster.Removal{Force: q.Force, KeepInvitations: q.KeepInvitation})
}

func optionalKey(b []byte) (crypto.PrivKey, error) {
	if b == nil {
		return nil, nil
	}
	key, err := crypto.UnmarshalPrivateKey(b)
	if err != nil {
		return nil, fmt.Errorf("%w: key: %w", tapestry.ErrOption, err)
	}
	return key, nil
}
